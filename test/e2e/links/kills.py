"""Kills either side at each step of a cutover and of a rollback, under load.

A start of Kafka is slow, so one kill serves all steps. Each step has a topic with a move of its own, which is held at that step.
The relay holds most steps. A step that writes has two topics: one loses its request, and the other the response. Four steps send
nothing to the source: a suspended store holds accept, an open transaction freeze, and a full pipe for the log seal and release.
"""
import pathlib
import re
import signal
import threading

from clients import Writer, load, progress, stop
from moves import BLOCKED, OWN
from processes import becomes, equal, kill, start, step, until
from relay import ALTER_CONFIGS, FETCH, OFFSET_COMMIT, OFFSET_FETCH, PRODUCE, WRITE_MARKERS


class Trap:
    """Holds the first request of a step that has a key, or its response if the request is delivered. Later requests fail."""

    def __init__(self, at, key=None, delivered=False):
        self.at, self.key, self.delivered = at, key, delivered
        self.hit, self.released = threading.Event(), threading.Event()

    def intercept(self, key, deliver):
        if self.released.is_set() or not self.hit.is_set() and self.key not in (None, key):
            return deliver()
        if self.hit.is_set():
            self.released.wait(0.5)
        else:
            if self.delivered:
                deliver()
            self.hit.set()
            self.released.wait()
        raise ConnectionError("held")


def writes(at, key):
    return [(at, [Trap(at, key, delivered)]) for delivered in (False, True)]


def cutover_cases():
    """Returns the step at which each topic must be killed, and its traps."""
    return [(at, [Trap(at)]) for at in ("catch-up", "drain", "copy-groups")] + writes("block", ALTER_CONFIGS) + \
        [(at, [Trap("drain")]) for at in ("seal", "accept")] + [(at, [Trap("drain")] + traps) for at, traps in writes("undo-block", ALTER_CONFIGS)]


def rollback_cases():
    return [("freeze", []), ("check", [Trap("check")])] + writes("unblock", ALTER_CONFIGS) + writes("write", PRODUCE) + \
        writes("write", WRITE_MARKERS) + writes("commit-groups", OFFSET_COMMIT) + [("release", [Trap("commit-groups")])] + \
        [(at, [Trap("commit-groups")] + traps) for at, traps in writes("restore-block", ALTER_CONFIGS)]


class Round:
    """Moves all topics in one direction, with one kill."""

    def __init__(self, old, new, ledgers, verb, cases):
        self.old, self.new, self.ledgers, self.verb = old, new, ledgers, verb
        self.source, self.target, self.states = (old, new, ["mirroring", "cut-over"]) if verb == "cutover" else (new, old, ["cut-over", "mirroring"])
        self.steps = {ledger.topic: at for ledger, (at, _) in zip(ledgers, cases)}
        self.traps = {ledger.topic: traps for ledger, (_, traps) in zip(ledgers, cases)}
        self.undone, self.commands = self.at("undo-block") + self.at("restore-block"), []
        self.moving = [ledger for ledger in ledgers if ledger.topic in self.steps and ledger not in self.undone]

    def at(self, name):
        return [ledger for ledger in self.ledgers if self.steps.get(ledger.topic) == name]

    def intercept(self, key, request, deliver):
        # A move names only its own topic. The rest of the link names several, except when it fetches.
        named = {name.decode() for name in re.findall(rb"kills\.\d\d", request)}
        if key not in (FETCH, OFFSET_FETCH) and len(named) == 1:
            topic = named.pop()
            for trap in self.traps.get(topic, []):
                if trap.at == self.new.step(topic):
                    return trap.intercept(key, deliver)
        return deliver()

    def begin(self, topic, timeout):
        self.commands.append(start(self.new.dir / f"{topic}.log", *self.new.link_command(self.verb, topic, "--timeout", timeout)))

    def await_traps(self, index):
        becomes(lambda: [(topic, traps[index].at) for topic, traps in self.traps.items() if traps and not traps[index].hit.is_set()], [], "the traps")

    def hold(self, transactions):
        """Begins the moves, and returns when each is held at its step."""
        self.old.relay.intercept = self.intercept
        for topic in self.steps:
            self.begin(topic, "10m")
        self.await_traps(0)
        until("the moves", lambda: all(map(self.new.step, self.steps)))
        kill(*self.commands)  # the brokers need no command
        stop(transactions)  # a marker at the source after the cutover would prevent the rollback
        for ledger in self.undone:
            self.begin(ledger.topic, "1ms")
        self.await_traps(-1)
        kill(*self.commands)
        for ledger in self.at("accept"):
            self.new.store.send_signal(signal.SIGSTOP)
            self.traps[ledger.topic][0].released.set()
            becomes(lambda: self.new.step(ledger.topic), "accept", "the step")
        for ledger in self.at("seal") + self.at("release"):
            for log in self.new.logs:
                log.stall()
            self.traps[ledger.topic][0].released.set()
        becomes(lambda: {topic: at for topic, at in self.new.describe("step").items() if at}, self.steps, "the steps")

    def release(self):
        self.new.store.send_signal(signal.SIGCONT)
        for log in self.new.logs:
            log.resume()
        for traps in self.traps.values():
            for trap in traps:
                trap.released.set()

    def run(self, victim):
        writers, transactions = load(self.ledgers, self.source, False, insists=self.source is self.new), load(self.ledgers, self.source, True)
        progress(writers + transactions)
        offsets = {ledger.topic: self.source.ends(ledger.topic) for ledger in self.ledgers}
        for topic, ends in offsets.items():
            self.source.commit("kills", topic, ends)
        unfinished = [Writer(ledger, self.new, True) for ledger in self.at("freeze")]
        for writer in unfinished:
            writer.send()
        progress(writers)  # each move begins under load
        self.hold(transactions)
        # Producers that come here during a cutover must lose no send.
        early = load(self.moving, self.new, False) if self.target is self.new else []

        step(f"{self.verb}: kill {type(victim).__name__} at {', '.join(dict.fromkeys(self.steps.values()))}")
        if victim is self.new:  # with three brokers, another one takes the moves over
            kill(self.new.last_move(self.ledgers[0].topic)[1])
        else:
            victim.kill()
        self.release()
        victim.start()
        assert all(writer.finish("commit") for writer in unfinished)
        self.new.reaches(self.states[1], *(ledger.topic for ledger in self.moving))
        self.new.reaches(self.states[0], *(ledger.topic for ledger in self.undone))
        for ledger in self.undone:
            self.check_writable(ledger, self.source)
        self.new.link(self.verb, *(ledger.topic for ledger in self.ledgers if ledger not in self.moving))
        progress(early)
        stop(writers + early)
        for ledger in self.ledgers:
            self.check_writable(ledger, self.target)
            equal(self.target.committed("kills", ledger.topic), offsets[ledger.topic], f"the group of {ledger.topic}")

    def check_writable(self, ledger, side):
        """Checks that exactly this side accepts records."""
        ledger.write(side)
        if side is self.new:
            equal(ledger.refusal(self.old), BLOCKED, f"the source's answer for {ledger.topic}")
        else:
            ledger.refusal(self.new)
            equal(self.old.properties(ledger.topic, only_own=True), OWN, f"the source's properties of {ledger.topic}")


def kills(old, new):
    declared = re.findall(r'SwitchStep = "(.+)"', pathlib.Path("link/move/machine.go").read_text())
    equal({at for at, _ in cutover_cases() + rollback_cases()}, set(declared), "the steps that have a case")
    ledgers = [old.create(f"kills.{n:02}", max(2, old.count), OWN) for n in range(max(len(cutover_cases()), len(rollback_cases())))]
    new.create_link("mover", "kills.")
    new.reaches("mirroring", *(ledger.topic for ledger in ledgers))
    for victim in new, old:
        Round(old, new, ledgers, "cutover", cutover_cases()).run(victim)
        for ledger in ledgers:
            ledger.check(new)
        Round(old, new, ledgers, "rollback", rollback_cases()).run(victim)
        for ledger in ledgers:
            new.catches_up(ledger.topic)
            ledger.check(old, new)
        step(f"both sides have all {sum(len(ledger.acked) for ledger in ledgers)} committed records once, at their acked offsets")
    new.link("verify")
