# SPDX-License-Identifier: Apache-2.0
"""The persistent map that holds gtm's state, on top of rpds-py's hash trie.

The order of entries differs between processes, so sort them wherever it matters. The garbage collector cannot
see into a trie, so no value may refer to the map that holds it. Keys with equal hashes must be comparable, so
use one key type per map.
"""

from collections.abc import ItemsView, Iterable, Iterator, KeysView, Mapping, ValuesView
from typing import Never, Self, cast, overload

from rpds import HashTrieMap

type _Entries[Key, Value] = Mapping[Key, Value] | Iterable[tuple[Key, Value]]

_MISSING = object()
_EMPTY: HashTrieMap[Never, Never] = HashTrieMap()
"""Each new trie seeds its own hash function. All maps derive from this one, so equal maps iterate alike."""


class _Lookups[Key, Value]:
    """The methods that a map and its mutation share."""

    __slots__ = ("_trie",)
    _trie: HashTrieMap[Key, Value]

    def __len__(self) -> int:
        return len(self._trie)

    def __contains__(self, key: object) -> bool:
        return key in self._trie

    def __getitem__(self, key: Key) -> Value:
        return self._trie[key]

    @overload
    def get(self, key: Key, /) -> Value | None: ...
    @overload
    def get(self, key: Key, default: Value, /) -> Value: ...
    @overload
    def get[Default](self, key: Key, default: Default, /) -> Value | Default: ...
    def get(self, key: Key, default: object = None, /) -> object:
        """Return the key's value, or the default."""
        return self._trie.get(key, default)


class Map[Key, Value](_Lookups[Key, Value], Mapping[Key, Value]):
    """An immutable mapping. A changed copy shares its structure with the original."""

    __slots__ = ("__weakref__", "_dict", "_hash")

    def __init__(self, entries: _Entries[Key, Value] = (), /, **named: Value) -> None:
        self._trie = entries if type(entries) is HashTrieMap else _updated(_EMPTY, entries, named)
        self._dict: dict[Key, Value] | None = None
        self._hash: int | None = None

    def _as_dict(self) -> dict[Key, Value]:
        if self._dict is None:
            # The trie's iterators copy a path for each entry. Its pickled form lists the entries much faster.
            (entries,) = cast("tuple[list[tuple[Key, Value]]]", self._trie.__reduce__()[1])
            self._dict = dict(entries)
        return self._dict

    def __iter__(self) -> Iterator[Key]:
        return iter(self._as_dict())

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Map):
            return NotImplemented
        return self._trie is other._trie or (len(self) == len(other) and self._as_dict() == other._as_dict())

    def __hash__(self) -> int:
        if self._hash is None:
            self._hash = hash(frozenset(self.items()))
        return self._hash

    def __reduce__(self) -> tuple[type[Self], tuple[dict[Key, Value]]]:
        return type(self), (self._as_dict().copy(),)

    def __repr__(self) -> str:
        return f"Map({self._as_dict()!r})"

    def keys(self) -> KeysView[Key]:
        """Return the keys, in the order of `values`."""
        return self._as_dict().keys()

    def values(self) -> ValuesView[Value]:
        """Return the values, in the order of `keys`."""
        return self._as_dict().values()

    def items(self) -> ItemsView[Key, Value]:
        """Return the pairs of key and value."""
        return self._as_dict().items()

    def set(self, key: Key, value: Value) -> Map[Key, Value]:
        """Return a copy with this entry, or this map if the key is already bound to that very object."""
        return self if self._trie.get(key, _MISSING) is value else Map(self._trie.insert(key, value))

    def delete(self, key: Key) -> Map[Key, Value]:
        """Return a copy without the key, or raise KeyError."""
        return Map(self._trie.remove(key))

    def update(self, entries: _Entries[Key, Value] = (), /, **named: Value) -> Map[Key, Value]:
        """Return a copy with these entries."""
        return Map(_updated(self._trie, entries, named))

    def mutate(self) -> MapMutation[Key, Value]:
        """Start a series of changes, which leave this map as it is."""
        return MapMutation(self._trie)


class MapMutation[Key, Value](_Lookups[Key, Value]):
    """A series of changes to a map. `finish` returns the result and rejects further changes."""

    __slots__ = ("_is_finished",)

    def __init__(self, trie: HashTrieMap[Key, Value]) -> None:
        self._trie = trie
        self._is_finished = False

    def _replace(self, trie: HashTrieMap[Key, Value]) -> None:
        if self._is_finished:
            raise ValueError("the mutation has been finished")
        self._trie = trie

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self._is_finished = True

    def __iter__(self) -> Never:
        raise TypeError("a MapMutation is not iterable")

    def __setitem__(self, key: Key, value: Value) -> None:
        self._replace(self._trie.insert(key, value))

    set = __setitem__

    def __delitem__(self, key: Key) -> None:
        self._replace(self._trie.remove(key))

    def pop[Default](self, key: Key, *default: Default) -> Value | Default:
        """Remove the key and return its value. Without a default, a missing key raises KeyError."""
        value: Value | Default = default[0] if default and key not in self._trie else self._trie[key]
        self._replace(self._trie.discard(key))
        return value

    def update(self, entries: _Entries[Key, Value] = (), /, **named: Value) -> None:
        """Add these entries."""
        self._replace(_updated(self._trie, entries, named))

    def finish(self) -> Map[Key, Value]:
        """Return the changed map."""
        self._is_finished = True
        return Map(self._trie)


def _updated[Key, Value](
    trie: HashTrieMap[Key, Value], entries: _Entries[Key, Value], named: Mapping[str, Value]
) -> HashTrieMap[Key, Value]:
    # rpds-py accepts only tuples as pairs, and a dict converts every other form.
    additions = dict(entries.items() if isinstance(entries, Map) else entries)
    additions.update(cast("Mapping[Key, Value]", named))
    return trie.update(additions) if additions else trie
