#!/usr/bin/env python3
"""Draws tiles.svg, for docs/arrays.md: an array of 32 x 32 cells with tiles of 8 x 8 in four
shards, and which of its pages, of 16 rows each, a slice of 8 x 8 cells reads.

    docs/pictures/tiles.py > docs/pictures/tiles.svg
"""
import random
from typing import Iterator

SIDE, TILE, PAGE, SLICE, AT = 32, 8, 16, 8, (11, 6)
SHARDS = ("#cfe3f5", "#fbe0c4", "#d5ecd0", "#e6d9f0")
READ, REST, INK = "#d1495b", "#e4e4e4", "#333"
TEXT = '<text x="%g" y="%g">%s</text>'
Cell = tuple[int, int]


def rect(x: float, y: float, width: float, height: float, fill: str, more: str = "") -> str:
    return '<rect x="%g" y="%g" width="%g" height="%g" fill="%s"%s/>' % (x, y, width, height,
                                                                         fill, more)


def in_slice(cell: Cell) -> bool:
    return all(low <= at < low + SLICE for at, low in zip(cell, AT))


def shard(cell: Cell) -> int:
    """In the place of a hash."""
    return (cell[0] // TILE + 2 * (cell[1] // TILE)) % len(SHARDS)


def array(left: float, top: float, size: float) -> Iterator[str]:
    """Its tiles in the colours of their shards, and the slice."""
    for x in range(0, SIDE, TILE):
        for y in range(0, SIDE, TILE):
            yield rect(left + x * size, top + y * size, TILE * size, TILE * size,
                       SHARDS[shard((x, y))], ' stroke="#fff" stroke-width="2"')
    yield rect(left + AT[0] * size, top + AT[1] * size, SLICE * size, SLICE * size, "none",
               ' stroke="%s" stroke-width="3"' % READ)


def pages(cells: list[Cell], left: float, top: float, size: float) -> Iterator[str]:
    """One row for each shard; what the slice reads is marked. Ends with how many that is."""
    read = 0
    for number in range(len(SHARDS)):
        rows = [cell for cell in cells if shard(cell) == number]
        yield rect(left - 12, top + number * (size + 6), 6, size, SHARDS[number])
        for page in range(0, len(rows), PAGE):
            hit = any(in_slice(cell) for cell in rows[page:page + PAGE])
            read += hit
            yield rect(left + page // PAGE * (size + 2), top + number * (size + 6), size, size,
                       READ if hit else REST)
    yield TEXT % (left - 12, top + 4 * (size + 6) + 12, "%d of %d pages are read"
                  % (read, SIDE * SIDE // PAGE))


def main() -> None:
    cells = [(x, y) for x in range(SIDE) for y in range(SIDE)]
    arrived = random.Random(1).sample(cells, len(cells))
    in_order = sorted(cells, key=lambda cell: (cell[0] // TILE, cell[1] // TILE, cell))
    print('<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 560 262" font-family="sans-serif"'
          ' font-size="13" fill="%s">' % INK)
    print(rect(0, 0, 560, 262, "#fff"))
    print(TEXT % (16, 22, "16 tiles in four shards, and a slice"))
    print("\n".join(array(16, 34, 6.5)))
    print(TEXT % (274, 22, "pages on disk, rows as they arrived"))
    print("\n".join(pages(arrived, 286, 34, 14)))
    print(TEXT % (274, 152, "rows in tile order"))
    print("\n".join(pages(in_order, 286, 164, 14)))
    print("</svg>")


main()
