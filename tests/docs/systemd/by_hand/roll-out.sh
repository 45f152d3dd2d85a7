gossip event -where=app=web -batch=1 -wait=5m deploy v2
gossip receipts -where=app=web -expect=v2 deploy
