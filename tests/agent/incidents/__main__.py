"""``python -m tests.agent.incidents [-seeds N | -seed N]``: compare what agents say with the truth.

Real agents suffer random faults in virtual time. The exit status is 1 after one lost or false alarm,
false or missing end, false line of a history, leak or exception, or if clearly more than 1 in 100
faults get a repeated message or a wrong detail.
"""

import sys
import traceback
from collections import Counter, defaultdict
from dataclasses import replace
from statistics import median
lazy from collections.abc import Sequence

from tests.agent.incidents.application_rules import SITUATIONS, situations
from tests.agent.incidents.faults import run
from tests.agent.incidents.mix import EXTRAS, MIX, Recipe
from tests.agent.incidents.plan import MIN_SIZE, Fault, Kind, Plan
from tests.agent.incidents.promise import COUNTED, budget, tally
from tests.agent.incidents.record import Record
from tests.agent.incidents.rules import is_lasting, judge, time_to_chat
from tests.agent.search import Outcome, Search, new_parser, parse, print_situations

MAX_SEEDS_SHOWN = 8
FAULTS = 3


class _Incidents(Search[Plan, Fault, Record]):
    def draw(self, seed: int) -> Plan:
        return self._recipe(seed).draw(seed, self.options.size)

    def play(self, story: Plan) -> Outcome[Record]:
        try:
            record = run(story)
        except Exception:  # noqa: BLE001 - it fails this seed, and the search goes on
            record = Record(story, errors=[traceback.format_exc()])
        found = judge(record)
        return Outcome(
            [str(one) for one in found if one.rule not in COUNTED],
            _actions(record, views=self.options.views),
            record,
            counted=[str(one) for one in found if one.rule in COUNTED],
        )

    def steps(self, story: Plan) -> Sequence[Fault]:
        return story.faults

    def with_steps(self, story: Plan, steps: tuple[Fault, ...]) -> Plan:
        return replace(story, faults=steps)

    def summarize(self, facts: Sequence[Record]) -> None:
        _print_faults(facts)
        if any(run.plan.report_delay for run in facts):
            counts = (situations(run.plan, one) for run in facts for one in run.episodes)
            print_situations(SITUATIONS, counts)
        _print_violations(facts)

    def judge_together(self, facts: Sequence[Record], /) -> bool:
        found = tally(facts)
        print(
            f"{found.faults} faults: {found.repeats} with a repeat, {found.details} with a wrong "
            f"detail, {found.either} with either (at most {budget(found.faults)} may)"
        )
        if found.is_over_budget:
            print("WRONG  too many repeats and wrong details")
        return not found.is_over_budget

    def title(self, seed: int) -> str:
        kinds = ", ".join(fault.kind for fault in self.draw(seed).faults)
        return f"seed {seed} ({'; '.join([kinds, *self._recipe(seed).extras])})"

    def _recipe(self, seed: int) -> Recipe:
        options = self.options
        if options.mix:
            return MIX[seed % len(MIX)]
        extras = [name for name in EXTRAS if name in options.extras]
        return Recipe(options.faults or FAULTS, extras, options.kind or list(Kind))


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = new_parser("tests.agent.incidents", __doc__)
    parser.add_argument("-views", action="store_true", help="add each agent's changes and history")
    parser.add_argument("-mix", action="store_true", help="let the seed choose the sort of story")
    one_of = parser.add_mutually_exclusive_group()
    for group, name, text in (
        (one_of, "applications", "let applications fail too"),
        (one_of, "five-checks", "let five checks of one member fail in turn"),
        (one_of, "days", "let days pass, up to a year"),
        (parser, "recurring", "repeat the first kind of fault"),
        (parser, "slow-boots", "let machines boot with a slow clock"),
    ):
        group.add_argument(f"-{name}", action="append_const", dest="extras", const=name, help=text)
    parser.set_defaults(extras=[])
    parser.add_argument("-faults", type=int, metavar="N", help=f"per seed (default {FAULTS})")
    parser.add_argument("-size", type=int, metavar="N", help="members (default 5 to 9)")
    parser.add_argument(
        "-kind", action="append", type=Kind, choices=list(Kind), help="only such faults; repeatable"
    )
    options = parse(parser, argv)
    if options.size is not None and options.size < MIN_SIZE:
        parser.error(f"-size must be at least {MIN_SIZE}")
    if options.faults is not None and options.faults < 1:
        parser.error("-faults must be at least 1")
    if options.mix and (options.extras or options.kind or options.faults):
        parser.error("-mix chooses the faults itself")
    if options.views and options.seed is None:
        parser.error("-views needs -seed")
    return _Incidents(options).run()


def _actions(record: Record, *, views: bool) -> list[tuple[float, str]]:
    plan = record.plan
    expects_back = "on" if plan.expects_back else "off"
    pool = f"{len(plan.names)} members, server {plan.server or 'none'}, expect_back {expects_back}"
    if plan.report_delay:
        pool += f", report_checks {plan.report_delay:g} s"
    lines = [(0.0, pool), *record.actions]
    for episode in record.episodes:
        for one in (*episode.messages, *episode.course.messages):
            ending = "" if one.lasted is None else f" ({one.ending}, {one.lasted:.0f} s)"
            lines.append((one.at, f"  > {one}{ending}\n{'':14}{one.text}"))
    if views and record.episodes:
        began_at = record.episodes[0].began_at
        lines += [(at, f"      {text}") for at, text in record.views if at >= began_at]
    return sorted(lines, key=lambda line: line[0])


def _print_faults(records: Sequence[Record]) -> None:
    print("fault         made  lasting  messages  seconds to the chat")
    for kind in Kind:
        made = [
            (run.plan, one) for run in records for one in run.episodes if one.fault.kind is kind
        ]
        lasting = [one for plan, one in made if is_lasting(plan, one)]
        messages = sum(len(one.messages) for _, one in made)
        line = f"{kind:12}{len(made):6}{len(lasting):9}{messages:10}"
        times = [seconds for seconds in map(time_to_chat, lasting) if seconds is not None]
        if times and kind not in {Kind.CRASH_LOOP, Kind.SWITCH}:
            line += f"  median {median(times):.1f}, at most {max(times):.1f}"
        if made:
            print(line)


def _print_violations(records: Sequence[Record]) -> None:
    found: dict[tuple[str, str], Counter[int]] = defaultdict(Counter)
    for record in records:
        for one in judge(record):
            found[one.rule, one.fault][record.plan.seed] += 1
    for (rule, fault), seeds in sorted(found.items()):
        shown = " ".join(map(str, list(seeds)[:MAX_SEEDS_SHOWN]))
        label = "COUNT" if rule in COUNTED else "WRONG"
        print(f"{label}  {rule:14} {fault:12}{seeds.total():4}  seeds {shown}")


if __name__ == "__main__":
    sys.exit(main())
