"""A document store that replaces its files atomically."""

import os
import tempfile
from pathlib import PurePosixPath

from common import DATA, FIXED, Handler, serve


def save(path, content):
    with tempfile.NamedTemporaryFile(dir=DATA, suffix=".tmp", delete=False) as file:
        file.write(content)
        if FIXED:
            file.flush()
            os.fsync(file.fileno())
    os.replace(file.name, path)
    directory = os.open(DATA, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


class Documents(Handler):
    def document_path(self):
        return DATA / f"{PurePosixPath(self.path).name}.txt"

    def do_PUT(self):
        save(self.document_path(), self.read_body())
        self.respond(204)

    def do_GET(self):
        try:
            self.respond(200, self.document_path().read_bytes())
        except FileNotFoundError:
            self.respond(404)


if __name__ == "__main__":
    serve(Documents)
