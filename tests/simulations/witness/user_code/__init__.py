"""Does a plan pass although the user's code fails? A search with real processes.

    seed --draw--> plan, agent_config --`gossip simulate cluster`--> report ----.
                                            |                                   |--> differences
                                            `--`act.sh`--> witness file --judge-'

Each handler, watch, check and program runs `act.sh`, which notes in a file what it does. `judge`
works out from that file what the report must say, and imports nothing of the product.
"""
