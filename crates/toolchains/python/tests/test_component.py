"""The edits of a build to the image module."""

import unittest

import component
import wasmtime


class Marker(unittest.TestCase):
    def test_only_a_build_with_preload_marks_the_image(self) -> None:
        image = bytes(wasmtime.wat2wasm('(module (memory (export "memory") 1) (data (i32.const 0) "engine"))'))
        for preloads, expected in [(False, ["memory"]), (True, ["memory", "shoal-preload"])]:
            built = wasmtime.Module(wasmtime.Engine(), component.grown(image, 16, b"archive", preloads))
            self.assertEqual([export.name for export in built.exports], expected)
