"""The thread groups, the statistics and the verdict of `benches/compare`."""

import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass

LEADER = "leader's pipeline"
FOLLOWERS = "followers' pipelines"
CLIENTS = "client cores"
WRITERS = "log writers"
OTHERS = "other threads"
STEADY = "all without snapshots"
SNAPSHOTS = "snapshots, ended threads"
ALL = "all"
GROUPS = (LEADER, FOLLOWERS, CLIENTS, WRITERS, OTHERS, STEADY, SNAPSHOTS, ALL)

RATIO_MAX = 1.05
# The intervals are few and long, because the noise of consecutive seconds is correlated.
INTERVALS = 10
# The two-sided 95 % quantile for INTERVALS - 1 degrees of freedom.
STUDENT_T = 2.262
# With fewer snapshots per server, the total depends on which of them fall into the measurement.
SNAPSHOTS_MIN = 3
# Until then, pipelines of one build can differ by this much in every interval, so the intervals hide it.
FEW_SNAPSHOTS_UNCERTAINTY = 0.12


@dataclass
class Ratio:
    """New divided by old, and half the width of the 95 % confidence interval."""

    value: float
    uncertainty: float

    def __str__(self) -> str:
        return f"{self.value:.3f} +- {self.uncertainty:.3f}"

    def is_regression(self) -> bool:
        """
        >>> [Ratio(value, 0.02).is_regression() for value in (0.5, 1.06, 1.08)]
        [False, False, True]
        """
        return self.value - self.uncertainty > RATIO_MAX


def uncertainty(old: Sequence[float], new: Sequence[float]) -> float:
    """The uncertainty of a ratio, from each interval's cost per operation.

    Noise that affects both sides cancels:

    >>> uncertainty([10, 30] * 5, [15, 45] * 5)
    0.0

    A burst on one side, which raises this ratio by 0.3, lies within the uncertainty:

    >>> round(uncertainty([10] * 10, [10] * 7 + [20] * 3), 3)
    0.346
    """
    assert len(old) == len(new) == INTERVALS
    ratio = sum(new) / sum(old)
    # Unlike the intervals' own ratios, residuals exist for an interval in which a thread was idle.
    residuals = [new_cost - ratio * old_cost for old_cost, new_cost in zip(old, new)]
    standard_error = statistics.stdev(residuals) / math.sqrt(INTERVALS)
    return STUDENT_T * standard_error / statistics.mean(old)


def thread_group(name: str, role: str) -> str:
    """
    >>> thread_group("pipeline-2", "standalone"), thread_group("new-thread", "leader")
    ("leader's pipeline", 'other threads')
    """
    # With --cores 1, the pipeline shares the thread `zkfast` with the clients.
    if name in ("pipeline", "pipeline-2", "zkfast"):
        return FOLLOWERS if role == "follower" else LEADER
    if name.startswith("client-"):
        return CLIENTS
    if name in ("log-writer", "log-flusher"):
        return WRITERS
    # A new log file and a purge accompany each snapshot.
    if name in ("snapshot", "log-preparer", "purge"):
        return SNAPSHOTS
    return OTHERS


def judge(ratios: dict[str, Ratio], snapshots_per_server: float) -> int:
    """Prints the verdict, and returns the exit code.

    >>> ratios = {LEADER: Ratio(1, 0.01), STEADY: Ratio(1, 0.01), ALL: Ratio(1.2, 0.01)}
    >>> judge(ratios, 1)
    leader's pipeline: pass; all without snapshots: pass
    0
    >>> judge(ratios, 3)
    leader's pipeline: pass; all without snapshots: pass; all: **FAIL**
    1
    """
    groups = [LEADER, STEADY]
    if snapshots_per_server >= SNAPSHOTS_MIN:
        groups.append(ALL)
    failed = [group for group in groups if ratios[group].is_regression()]
    print("; ".join(f"{group}: {'**FAIL**' if group in failed else 'pass'}" for group in groups))
    return 1 if failed else 0
