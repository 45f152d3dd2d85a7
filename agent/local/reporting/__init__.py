"""``report_checks``: announces to the pool that a check of this agent stays critical.

It knows nothing of incidents or messages. The path of a failure:

1. `agent/local/reporting/troubles.py` adds up for how long each check has been critical.
2. `agent/local/reporting/reporter.py` then takes an incident ID, and puts it into the tag of
   `agent/model/fail_tag.py`. `agent/local/reporting/saved.py` keeps it across a restart.
   `agent/local/reporting/turns.py` shares the tag among more IDs than fit.
3. At every agent, `agent/pools/unhealthy.py` sees the tag, and
   `agent/monitoring/incidents/unhealthy.py` makes an incident of each incident ID.
4. An agent that needs the names of the checks asks the member, and
   `agent/local/reporting/failing.py` answers.
5. `agent/local/reporting/past.py` remembers the failure for ``explain``, and
   `agent/local/reporting/past_file.py` keeps that across a restart.
"""
