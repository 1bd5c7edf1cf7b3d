// Disables Nagle's algorithm on every TCP socket of a process, for benchmarks of stores that leave it enabled.
// Use it with LD_PRELOAD; see docs/reference/benchmarks.md. Accepted sockets inherit the option from their listener.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

int socket(int domain, int type, int protocol) {
  int (*create)(int, int, int) = dlsym(RTLD_NEXT, "socket");
  int descriptor = create(domain, type, protocol), error = errno, on = 1;
  // This fails for sockets other than TCP, which is harmless.
  if (descriptor >= 0) setsockopt(descriptor, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  errno = error;
  return descriptor;
}
