"""The one step of the build that pyproject.toml cannot express.

Many projects have a package called ``agent`` or ``simulations``, and pip lets one distribution
overwrite the files of another. A wheel therefore holds these two packages in a private folder.
A ``.pth`` file adds it to the path, for ``python -m`` and for type checkers.
The wheel also gets the manual's examples, for ``gossip simulate examples``,
and its systemd unit and rules, for ``gossip init``.
A project's own ``simulations`` hides ours from type checkers, so the modules that define the
fixture's type are also copied into ``pytest_gossip_agent``.
Files that an earlier build has left in ``build/`` stay out of the wheel.
An editable install does not run this step.
"""

from pathlib import Path

from setuptools import setup
from setuptools.command.install_lib import install_lib

PRIVATE = "gossip-agent-packages"
"""The packages of simulations/toplevel/ repeat this name, because each must work alone."""
PATH_FILE = "zz-gossip-agent.pth"
"""These files are read in alphabetical order. Type checkers should see other projects first."""
EXAMPLES = ("*.py", "*/*.py", "*/*.sh", "*/*.toml")
"""Not all of docs/examples: following the manual leaves reports and a gossip key there."""
TEMPLATES = (
    "gossip-agent.service",
    "systemd/deploy.conf",
    "systemd/home.conf",
    "systemd/50-gossip-deploy.rules",
)
"""What agent/commands/setup/service.py reads."""
TYPED_MODULES = (
    "simulations.fixture.base",
    "simulations.fixture.programs",
    "simulations.fixture.services",
    "simulations.local.program",
)
"""The modules that define `GossipCluster`, and the types that its methods return."""
TYPES_PACKAGE = "pytest_gossip_agent._types"
"""Holds their copies. Only type checkers read it."""


class InstallPrivately(install_lib):
    """Arranges the files of a wheel."""

    def install(self) -> list[str]:
        """Copy only the files of this build. The folder build/ also keeps those of earlier builds."""
        copies = []
        for built in self.get_inputs():
            copy = Path(self.install_dir, Path(built).relative_to(self.build_dir))
            copy.parent.mkdir(parents=True, exist_ok=True)
            self.copy_file(built, str(copy))
            copies.append(str(copy))
        return copies

    def run(self) -> None:
        """Copy the built files, and then move two packages into the private folder."""
        super().run()
        site = Path(self.install_dir)
        (site / PRIVATE).mkdir()
        for package in ("agent", "simulations"):
            (site / package).rename(site / PRIVATE / package)
        (site / PATH_FILE).write_text(f"import gossip_agent_path\n{PRIVATE}\n")
        copy_examples(EXAMPLES, site / PRIVATE / "simulations")
        copy_examples(TEMPLATES, site / PRIVATE / "agent")
        copy_types(site)


def copy_types(site: Path) -> None:
    """Copy `TYPED_MODULES` into `TYPES_PACKAGE`, and make the plugin's package refer to them."""
    folder = site.joinpath(*TYPES_PACKAGE.split("."))
    folder.mkdir()
    (folder / "__init__.py").write_text('"""Copies for type checkers. Never import them."""\n')
    for module in TYPED_MODULES:
        original = site.joinpath(PRIVATE, *module.split(".")).with_suffix(".py")
        write_with_copied_imports(original, folder / f"{name_of_copy(module)}.py")
    exporter = folder.parent / "__init__.py"
    write_with_copied_imports(exporter, exporter)


def name_of_copy(module: str) -> str:
    """Return the name that one of `TYPED_MODULES` has in `TYPES_PACKAGE`."""
    return module.replace(".", "_")


def write_with_copied_imports(original: Path, target: Path) -> None:
    """Write a module's source, with its imports of `TYPED_MODULES` pointing at their copies."""
    source = original.read_text(encoding="utf-8")
    for module in TYPED_MODULES:
        copy = f"{TYPES_PACKAGE}.{name_of_copy(module)}"
        source = source.replace(f"from {module} import ", f"from {copy} import ")
    target.write_text(source, encoding="utf-8")


def copy_examples(patterns: tuple[str, ...], package: Path) -> None:
    """Copy files of docs/examples into the package's folder ``examples``."""
    for pattern in patterns:
        for file in Path("docs/examples").glob(pattern):
            copy = package / file.relative_to("docs")
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(file.read_bytes())


setup(cmdclass={"install_lib": InstallPrivately})
