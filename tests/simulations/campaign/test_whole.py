"""L12 allows for the time in which a name stays reserved at its old address."""

from simulations.__main__ import main


def test_l12_a_node_whose_only_peer_has_moved_is_alone_until_the_name_is_free(tmp_path):
    plan = tmp_path / "plan.toml"
    plan.write_text("""
        nodes = 3
        seconds = 12
        steps = [
          { at = 1, do = "restart", nodes = "node-002", new_address = true },
          { at = 2, do = "kill", nodes = "node-001" },
        ]
    """)

    assert main(["run", str(plan)]) == 0
