"""The advice for a missing extra fits the installer, and never fetches this project by name."""

import sys
import tomllib
from pathlib import Path

import pytest

from gossip.system.extras import EXTRAS, install_hint

PACKAGES = "'matplotlib>=3.11' 'numpy>=2.6'"
OPTIONS = "--with 'matplotlib>=3.11' --with 'numpy>=2.6'"


def test_the_packages_are_those_of_pyproject():
    text = (Path(__file__).parents[3] / "pyproject.toml").read_text()
    declared = tomllib.loads(text)["project"]["optional-dependencies"]

    for extra, packages in EXTRAS.items():
        assert list(packages) == declared[extra]


@pytest.mark.parametrize(
    ("maker", "mark", "ending"),
    [
        ("home", "other", f"run: '/my env/python' -m pip install {PACKAGES}"),
        ("uv", "other", f"run: uv pip install --python '/my env/python' {PACKAGES}"),
        ("uv", "venvs/uv.lock", f"run: uv add --project HERE/venvs {PACKAGES}"),
        ("uv", "venvs/ours/uv-receipt.toml", f"`uv tool install` with these options: {OPTIONS}"),
        ("uv", "CACHEDIR.TAG", f"after `uvx` or `uv run`: {OPTIONS}"),
        ("home", "venvs/ours/pipx_metadata.json", f"=HERE pipx inject --force ours {PACKAGES}"),
        ("uv", "venvs/ours/pipx_metadata.json", f"=HERE pipx inject --force ours {PACKAGES}"),
    ],
)
def test_the_advice_fits_the_installer(tmp_path, monkeypatch, maker, mark, ending):
    environment = tmp_path / "venvs" / "ours"
    environment.mkdir(parents=True)
    (environment / "pyvenv.cfg").write_text(f"{maker} = 1\n")
    (tmp_path / mark).touch()
    monkeypatch.setattr(sys, "prefix", str(environment))
    monkeypatch.setattr(sys, "executable", "/my env/python")

    assert install_hint("sim").replace(str(tmp_path), "HERE").endswith(ending)
