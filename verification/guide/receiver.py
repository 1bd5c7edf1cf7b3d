"""A stand-in for a notification service. It prints one line when it listens, and one for each request."""

from http.server import BaseHTTPRequestHandler, HTTPServer


class Handler(BaseHTTPRequestHandler):
    def respond(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        print(self.command, self.path, body, flush=True)
        self.send_response(204)
        self.end_headers()

    do_GET = do_POST = respond


if __name__ == "__main__":
    server = HTTPServer(("", 80), Handler)
    print("listening", flush=True)
    server.serve_forever()
