import io
import sys
import unittest
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).parent.parent / "src"))

from app import app


class AppTest(unittest.TestCase):
    def test_greets_by_name(self) -> None:
        self.assertEqual(app.test_client().post("/", json={"name": "Ada"}).json, {"message": "Hello, Ada!"})

    def test_counts_visits_in_the_store(self) -> None:
        with mock.patch("app.urlopen", return_value=io.BytesIO(b"7")):
            self.assertEqual(app.test_client().post("/visits").json, {"visits": 7})
