"""The plugin's own metrics."""

from collections.abc import Sequence

from . import _output


class _Metric:
    def __init__(self, name: str, labels: Sequence[str]) -> None:
        self._name = name
        self._labels = list(labels)

    def _observe(self, value: float, labels: dict[str, str]) -> None:
        if labels.keys() != set(self._labels):
            raise ValueError(f"the metric {self._name} has the labels {self._labels}, not {list(labels)}")
        values = [_output.printable(str(labels[name])) for name in self._labels]
        _output.samples.append((self._name, values, float(value)))


class Counter(_Metric):
    """A value that only increases. Create it with `Plugin.counter`."""

    def inc(self, amount: float = 1, /, **labels: str) -> None:
        self._observe(amount, labels)


class Gauge(_Metric):
    """A value that can increase and decrease. Create it with `Plugin.gauge`."""

    def set(self, value: float, /, **labels: str) -> None:
        self._observe(value, labels)
