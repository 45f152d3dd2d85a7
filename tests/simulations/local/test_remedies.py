"""A refusal names the one command that helps on this system."""

import errno

import pytest

from simulations.local import remedies

ROOT, USER = 0, 1000
DENIED = PermissionError(errno.EPERM, "unshare: Operation not permitted")
READ_ONLY = OSError(errno.EROFS, "Read-only file system")
UBUNTU = {"proc/sys/kernel/apparmor_restrict_unprivileged_userns": "1\n"}
DOCKER = {".dockerenv": "", "proc/self/status": "Seccomp:\t2\n"}
OPENED_DOCKER = {".dockerenv": "", "proc/self/status": "Seccomp:\t0\n"}
TUN = {"dev/net/tun": ""}
OPTIONS = "--security-opt seccomp=unconfined --security-opt systempaths=unconfined"
SYSCTL = "sysctl -w kernel.apparmor_restrict_unprivileged_userns=0"
SUDO = '`sudo "$(command -v gossip)"`'


@pytest.fixture
def system(tmp_path, monkeypatch):
    def imitate(files, user):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
        monkeypatch.setattr(remedies, "_SYSTEM", tmp_path)
        monkeypatch.setattr(remedies.os, "geteuid", lambda: user)
        monkeypatch.setattr(remedies.sys, "platform", "linux")

    return imitate


@pytest.mark.parametrize(
    ("files", "user", "error", "expected"),
    [
        (UBUNTU, USER, DENIED, f"`sudo {SYSCTL}`"),
        (UBUNTU, ROOT, DENIED, f"`{SYSCTL}`"),
        (DOCKER, USER, DENIED, f"`docker run {OPTIONS}`"),
        (DOCKER | UBUNTU, ROOT, DENIED, f"`docker run {OPTIONS}`"),
        (OPENED_DOCKER, ROOT, READ_ONLY, f"`docker run {OPTIONS}`"),
        (OPENED_DOCKER | UBUNTU, USER, DENIED, f"`sudo {SYSCTL}` on the container's host"),
        (OPENED_DOCKER, ROOT, DENIED, "--privileged"),
        ({"proc/sys/user/max_user_namespaces": "0\n"}, USER, DENIED, "max_user_namespaces=15000`"),
        ({"proc/sys/kernel/unprivileged_userns_clone": "0\n"}, USER, DENIED, "userns_clone=1`"),
        ({}, USER, DENIED, SUDO),
        ({}, ROOT, DENIED, "(unshare: Operation not permitted)"),
    ],
)
def test_refused_namespaces_name_one_command(system, files, user, error, expected):
    system(files, user)
    advice = remedies.remedy_for_namespaces(error)
    assert expected in advice
    assert advice.count("sysctl") + advice.count("docker run") + advice.count(SUDO) <= 1
    assert user != ROOT or "as root" not in advice


@pytest.mark.parametrize(
    ("files", "user", "expected"),
    [
        ({}, USER, "`sudo modprobe tun`"),
        ({}, ROOT, "`modprobe tun`"),
        (TUN, USER, SUDO),
        (TUN, ROOT, "even root may not open it"),
        (DOCKER, ROOT, f"`docker run --device /dev/net/tun {OPTIONS}`"),
        (OPENED_DOCKER, USER, "`docker run --device /dev/net/tun`"),
    ],
)
def test_a_device_that_cannot_be_opened_names_one_command(system, files, user, expected):
    system(files, user)
    advice = remedies.remedy_for_device("/dev/net/tun", "tun")
    assert expected in advice
    assert user != ROOT or "as root" not in advice


def test_another_system_is_told_that_namespaces_need_linux(monkeypatch):
    monkeypatch.setattr(remedies.sys, "platform", "darwin")
    assert "only Linux" in remedies.remedy_for_namespaces(DENIED)
