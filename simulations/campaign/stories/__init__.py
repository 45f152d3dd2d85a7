"""Each seed's story: members come, fire events, and lose power or their memory.

A plan's hosts are bare cores. But whether a dialed newcomer skips the past, when `fire` confirms
and when a handler begins are decided around the core. So a story's members are whole
`gossip.Cluster` objects in virtual time, used as a program would.

    story     what happens, and how a seed draws it
    site      plays a story
    disks     files that lose their unsynced data in a power cut
    witness   judges E15 to E17 and S25; it shares no code with the product
"""
