"""The benchmark of a fire's CPU."""

import re

from simulations.bench.fire import main


def test_it_prints_the_cpu_of_an_event(capsys):
    assert main(["-fires", "3"]) == 0
    assert re.fullmatch(r"[\d,]+ µs of CPU per event\n", capsys.readouterr().out)
