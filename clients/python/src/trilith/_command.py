"""Redis commands and their replies."""

from collections.abc import Sequence
from typing import Any

from . import _wire, errors
from ._core import COMMAND, Attempts, Core, Steps
from .operations import Data, to_bytes

# An argument of a command. Numbers are sent as text.
Argument = Data | int | float

_CommandRequest = _wire.message("CommandRequest")


def command(core: Core, table: str, name: Data, arguments: Sequence[Argument], deadline: float) -> Steps[Any]:
    """Runs a command. The client does not know which commands write, so each one counts as a write."""
    words = [to_bytes(name), *map(_encode, arguments)]
    # The first key of most commands. After a wrong guess the node forwards the command.
    position = 3 if words[0].lower().startswith(b"eval") else 1
    attempts = Attempts(
        core, "sequenced", deadline, table, words[position] if position < len(words) else None
    )
    response = yield from attempts.send(COMMAND, _CommandRequest(table=table, arguments=words))
    reply = _value(response.reply)
    if isinstance(reply, errors.CommandError):
        raise reply
    return reply


def _encode(argument: Argument) -> bytes:
    if isinstance(argument, bool) or not isinstance(argument, Argument):
        raise TypeError(f"an argument must be str, bytes, int or float, not {type(argument).__name__}")
    # Subclasses, such as enums, have another text than their number.
    if isinstance(argument, int):
        return b"%d" % argument
    return repr(float(argument)).encode() if isinstance(argument, float) else to_bytes(argument)


def _value(reply: Any) -> Any:
    match kind := reply.WhichOneof("kind"):
        case None:
            return None
        case "array":
            return [_value(element) for element in reply.array.elements]
        case "map":
            pairs = [[_value(pair.key), _value(pair.value)] for pair in reply.map.pairs]
            # Scripts can return keys that are not hashable.
            return dict(pairs) if all(isinstance(key, bytes) for key, _ in pairs) else pairs
        case "error":
            return errors.CommandError(reply.error)
    return getattr(reply, kind)
