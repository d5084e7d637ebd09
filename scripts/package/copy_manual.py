"""copy_manual.py DIRECTORY: copies the manual there, with every file that its pages link to, at the same paths.

A link to a directory of source code becomes plain text, since such a directory may hold build output or private keys.
"""

import os
import re
import shutil
import sys
from functools import partial
from pathlib import Path

# The target has no colon, which sets it apart from a URL.
RELATIVE_LINK = re.compile(r"\[(?P<text>[^\[\]]*)\]\((?P<path>[^)#:\s]+)(#[^)]*)?\)")


def copy(file: Path, destination: Path) -> None:
    copied = destination / file
    if copied.exists():
        return
    copied.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(file, copied)
    if file.suffix == ".md":
        copied.write_text(RELATIVE_LINK.sub(partial(follow, file, destination), file.read_text("utf-8")), "utf-8")


def follow(page: Path, destination: Path, link: re.Match[str]) -> str:
    """Copies the target of a link, and returns the text that the packaged page has for that link."""
    target = Path(os.path.relpath(page.parent / link["path"]))
    if target.is_relative_to(".."):
        sys.exit(f"{page}: the link {link[0]} leaves the repository")
    if target.is_file():
        copy(target, destination)
    elif target.is_dir() and not target.is_relative_to("docs"):
        return link["text"] if str(target) in link["text"] else f"{link['text']} (`{target}` in Ottla's source)"
    return link[0]


if __name__ == "__main__":
    for start in [*map(Path, ["README.md", "CHANGELOG.md", "SECURITY.md"]), *Path("docs").rglob("*.md")]:
        copy(start, Path(sys.argv[1]))
