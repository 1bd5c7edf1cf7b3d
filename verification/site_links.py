"""Checks that every link within a built site leads to a file and an anchor: site_links.py DIR"""

import functools
import html
import re
import sys
from pathlib import Path
from urllib.parse import unquote, urlsplit


@functools.cache
def attributes(page: Path, names: str) -> set[str]:
    return {html.unescape(value) for value in re.findall(rf'<\w[^<>]* (?:{names})="([^"]*)"', page.read_text())}


def is_dead(link: str, page: Path, site: Path) -> bool:
    url = urlsplit(link)
    if url.scheme:
        return False
    target = (page.parent / unquote(url.path)).resolve() if url.path else page
    if not target.is_file() or not target.is_relative_to(site):
        return True
    return bool(url.fragment) and target.suffix == ".html" and unquote(url.fragment) not in attributes(target, "id")


def main(site: Path) -> int:
    # The links of the error page are relative to the address at which the site is served.
    pages = [page for page in sorted(site.rglob("*.html")) if page.name != "404.html"]
    links = [(page, link) for page in pages for link in sorted(attributes(page, "href|src"))]
    dead = [(page, link) for page, link in links if is_dead(link, page, site)]
    for page, link in dead:
        print(f"{page.relative_to(site)}: dead link to {link}")
    print(f"{len(dead)} of {len(links)} links in {len(pages)} pages are dead")
    return 1 if dead or not links else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve()))
