"""The parts of `gossip.Cluster`. Import their public names from `gossip`.

They do not know the class that combines them. The folders:

    joining/    seeds, retries and admission
    calls/      calls to one member, owners of keys, and members' data
    handlers/   handlers of user events, and their saved positions
    retained/   retained events
    directory/  whose the files are, after a copy or a move

The other files, by subject:

    members      view, insight, internals, member_index, own_failures, participants, subscriptions,
                 workers
    user events  firing, publishing, event_feed, event_names
    queries      queries, reports
    gossip keys  keys, key_result, rotation
    callbacks    running, slips

A class that `Cluster` returns must stay in its module, because users' pickles name that module.
"""
