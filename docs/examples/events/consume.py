"""Reads every `deploy` event from an agent's feed, with only the standard library.

The file `cursor` holds the position, so a restart of this program or of the agent loses nothing.
Each entry is handled at least once: after a kill between the work and the save, its page comes again.
"""

import base64
import json
import pathlib
import time
import urllib.error
import urllib.request

saved = pathlib.Path("cursor")
cursor = saved.read_text() if saved.exists() else "oldest"
while True:
    url = f"http://127.0.0.1:8500/v1/event/feed?name=deploy&after={cursor}&wait=1m"
    try:
        with urllib.request.urlopen(url, timeout=90) as answer:
            page = json.load(answer)
    except OSError as error:  # the agent may be restarting
        if isinstance(error, urllib.error.HTTPError) and error.code == 403:
            print("the agent wants a token: send one in the header X-Consul-Token", flush=True)
        print("cannot read the feed:", error, flush=True)
        time.sleep(1)
        continue
    for entry in page["Entries"]:
        if entry["Kind"] == "event":
            print("deploy", base64.b64decode(entry["Payload"] or ""), flush=True)
        else:
            print("events were lost, and a deploy may be among them:", entry, flush=True)
    # Also after an empty page: its cursor has passed the events with other names. From an older
    # cursor, their expiry would look like a loss.
    cursor = page["Cursor"]
    pathlib.Path("cursor.new").write_text(cursor)
    pathlib.Path("cursor.new").replace(saved)
