"""Tests of the recipes. They are quick and need no network."""
