"""Stories about two pools, in which people copy disks, rename and move machines, and change keys.

    what happens    `draw` makes a `story` from a seed, out of `steps`
    where           a `site`: two pools of real agents on one network
    the truth       `truth`
    the judges      `rules`. `planted` tests them

The truth and the judges import nothing from the product.
"""
