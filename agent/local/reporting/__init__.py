"""Announces to the pool that a check stays critical (``report_checks``), or a deployment has failed.

It knows nothing of incidents or messages. The path of a failure:

1. `agent/local/reporting/troubles.py` adds up for how long each check has been critical.
   `agent/local/reporting/deployments.py` adds the failed runs that no command has waited for.
2. `agent/local/reporting/reporter.py` then assigns an incident ID, and publishes it in the tag of
   `agent/model/fail_tag.py`. `agent/local/reporting/saved.py` keeps it across a restart.
   `agent/local/reporting/turns.py` rotates the IDs through the tag if they do not all fit.
3. At every agent, `agent/pools/unhealthy.py` sees the tag, and
   `agent/monitoring/incidents/unhealthy.py` opens one incident for each incident ID.
4. An agent that needs the names of the checks asks the member, and
   `agent/local/reporting/failing.py` answers.
5. `agent/local/reporting/past.py` remembers the failure for ``explain``, and
   `agent/local/reporting/past_file.py` keeps that across a restart.
"""
