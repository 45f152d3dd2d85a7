"""Searches for bugs in deployments: in virtual time, operators deploy while machines fail.

    what happens    `draw`, `troubles`, `crashes`, `sequels` and `graces` make a `story` from a seed,
                    out of the steps of `people`, `machines` and `unlisted`
    where           a `stage`: the fleet of `tests.agent.incidents`, its `software` and
                    `units`, and `commands`
    the truth       `history` and `versions`
    the judges      `rules`, with the models in `turns`, `verdict`, `expected`, `retention`, `debts`,
                    `losses` and `repeats`, and `counting`
    their tests     `planted` for the judges, `mutants` for the drawing

The truth and the judges import nothing from the product. `moves` has stories about two pools.
"""
