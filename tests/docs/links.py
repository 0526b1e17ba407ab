"""Checks an installed manual: `links.py DIRECTORY`, with the Markdown pages in it and the site in html/."""

import html.parser
import pathlib
import re
import sys
import urllib.parse
from collections.abc import Iterator

RELEASED = pathlib.Path(__file__).parent / "released-links.txt"


class Page(html.parser.HTMLParser):
    """The anchors of a page, its links, and the resources that it loads."""

    def __init__(self, path: pathlib.Path):
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.resources: list[str] = []
        self.feed(path.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src"):
                (self.links if tag == "a" else self.resources).append(value)


def is_external(link: str) -> bool:
    url = urllib.parse.urlsplit(link)
    return bool(url.scheme or url.netloc) and url.scheme != "data"


def broken_links(site: pathlib.Path, pages: dict[pathlib.Path, Page]) -> Iterator[str]:
    for path, page in pages.items():
        name = path.relative_to(site)
        yield from (f"{name} loads {link}" for link in page.resources if is_external(link))
        # A web server shows this page in place of any other, so its links are absolute.
        if path.name == "404.html":
            continue
        for link in page.links + page.resources:
            if is_external(link):
                continue
            file, _, anchor = urllib.parse.unquote(link).partition("#")
            target = (path.parent / file).resolve() if file else path
            if not target.is_relative_to(site) or not target.is_file():
                yield f"{name}: {link} is not in the site"
            elif anchor and anchor not in pages[target].anchors:
                yield f"{name}: {link} has no such anchor"
    for path in site.rglob("*.css"):
        links = re.findall(r"""(?:url\(|@import +)["']?([^"')]+)""", path.read_text())
        yield from (f"{path.name} loads {link}" for link in links if is_external(link))


def broken_released_links(manual: pathlib.Path, pages: dict[pathlib.Path, Page]) -> Iterator[str]:
    for link in RELEASED.read_text().splitlines():
        if link.startswith("#"):
            continue
        file, _, anchor = link.partition("#")
        markdown, page = manual / file, pages.get((manual / "html" / file).with_suffix(".html"))
        if not markdown.is_file() or page is None:
            yield f"the released link {link} has no page"
        elif anchor:
            # The section must have text of its own, besides the generated condition.
            text = re.sub(r"<!-- generated: .*?<!-- end: .*?-->", "", markdown.read_text(), flags=re.DOTALL)
            section = rf"^#+ {anchor.replace('-', '[- ]')}\n+[^#\n]"
            if anchor not in page.anchors or not re.search(section, text, flags=re.MULTILINE | re.IGNORECASE):
                yield f"the released link {link} leads to no remedy"


def scripts_without_notice(site: pathlib.Path) -> Iterator[str]:
    notices = (site / "NOTICES.txt").read_text()
    for path in site.glob("*.js"):
        name = re.sub(r"-[0-9a-f]{8}", "", path.name)
        # The index holds only the manual's own text.
        if name != "searchindex.js" and name not in notices:
            yield f"{name} is not in packaging/manual-notices.txt"


def main() -> int:
    manual = pathlib.Path(sys.argv[1]).resolve()
    site = manual / "html"
    pages = {path: Page(path) for path in site.rglob("*.html")}
    sources = [path for path in manual.rglob("*.md") if path.name != "SUMMARY.md"]
    names = sorted(path.relative_to(manual) for path in sources)
    problems = [f"{name} is not in the site" for name in names if (site / name).with_suffix(".html") not in pages]
    problems += [*broken_links(site, pages), *broken_released_links(manual, pages), *scripts_without_notice(site)]
    for problem in problems:
        print(f"FAILED {problem}")
    print(f"links: {len(pages)} pages, {sum(len(page.links) for page in pages.values())} links, {len(problems)} failed")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
