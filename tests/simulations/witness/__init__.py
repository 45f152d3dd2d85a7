"""Is the report of a simulation true? A search compares it with an independent witness.

    seed --draw--> plan --`gossip simulate run`--> report ------.
                                  |                             |--> differences
                                  `--taps--> history --judges---'

* `script`, `actions`, `situations` and `draw` write the plan of a seed.
* `core_tap` and `agent_tap` read the members' tables and deliveries into a `history`.
* The judges work out from the plan and the history what the report must say: `verdicts`, `reach`,
  `alarms`, `agreements` and `outcome`, with `selections` and `durations`. They import nothing of
  the product.
* `search` runs one seed, and collects the `findings`.

`on_processes` has two plans for real agents, in which `follower` takes the place of the taps.
`user_code` is a search of its own, for plans whose handlers, watches, checks and programs fail.
"""
