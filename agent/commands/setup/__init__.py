"""The parts of ``gossip init`` and ``gossip invite``. The agent knows only the files they write.

A machine that was set up by hand therefore works the same way. The path of a new machine:

1. `agent/commands/invite.py` prints a running agent's key, seeds and receivers as one line.
   `agent/commands/setup/invitation.py` parses that line, and accepts no field that could run a
   program.
2. `agent/commands/setup/settings.py` plans the files, and checks them with the agent's own parser.
   `agent/commands/setup/ci.py` adds HTTPS and a token. `agent/commands/setup/service.py` adds the
   systemd unit, which it takes from the manual's examples. On a first run,
   `agent/commands/setup/address.py` finds the local address that has a route to the seeds, and
   `agent/commands/setup/inherited.py` names the secrets that were already in the folder.
3. Only then does `agent/commands/setup/files.py` write the files. It replaces no file, so an
   interrupted run can be repeated.
4. `agent/commands/setup/running.py` waits until the agent has joined the pool.
"""
