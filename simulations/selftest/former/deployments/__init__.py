"""The released names of the commands of `simulations.selftest.deployments`."""
