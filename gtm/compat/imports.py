# SPDX-License-Identifier: Apache-2.0
"""An import hook that resolves the old paths of an alias table and issues a DeprecationWarning.

A module that is gone becomes a proxy for its replacement. A module or package that still exists gets a
`__getattr__` for the names that it lost. Its own `__getattr__` runs first, so it can export a name lazily
without a warning. Renamed members and keyword arguments are added when their module has loaded.
"""

import warnings
from collections.abc import Collection, Mapping, Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType

from gtm.compat.members import STRUCT_KEYWORDS, add_old_names


class AliasFinder:
    """The `sys.meta_path` entry for one alias table. Other imports cost one set lookup."""

    def __init__(self, aliases: Mapping[str, str], supported: Collection[str] = ()) -> None:
        self.aliases = aliases
        self.supported = supported
        self._modules: set[str] = set()
        self.members: dict[str, list[tuple[str, str]]] = {}
        """By current module: both sides of each row for a member or a keyword, without their modules."""
        for old, new in aliases.items():
            module, _, old_name = old.partition(":")
            if "." in old_name or "(" in old_name:
                module, _, new_name = new.partition(":")
                self.members.setdefault(module, []).append((old_name, new_name))
            self._modules.add(module)

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name not in self._modules:
            return None
        spec = PathFinder.find_spec(name, path)
        # A directory that holds only a stale __pycache__ has a spec without an origin.
        if spec is not None and spec.origin is not None:
            if isinstance(spec.loader, SourceFileLoader):
                spec.loader = _ExtendingLoader(name, spec.origin, self)
            return spec
        is_package = any(old.startswith(f"{name}.") for old in self._modules)
        return ModuleSpec(name, _ProxyLoader(name, "", self), is_package=is_package)

    def locate(self, module: ModuleType, name: str) -> tuple[ModuleType, str]:
        """Return the current module and name of an old attribute, or raise AttributeError."""
        old = module.__name__
        # `from package import name` asks for the attribute before it looks for a submodule.
        is_submodule = "__path__" in vars(module) and PathFinder.find_spec(f"{old}.{name}", module.__path__)
        if not is_submodule and not name.startswith("__"):
            if row := self.aliases.get(f"{old}:{name}"):
                new, _, new_name = row.partition(":")
                return import_module(new), new_name
            if old in self.aliases and name in dir(home := import_module(self.aliases[old])):
                return home, name
        raise AttributeError(f"module {old!r} has no attribute {name!r}", name=name, obj=module)

    def resolve(self, module: ModuleType, name: str) -> object:
        """Return an old attribute for a `__getattr__`. Warn unless the import has warned about it."""
        home, new_name = self.locate(module, name)
        path = f"{module.__name__}:{name}"
        warned = isinstance(module, _Proxy) and self.warns_on_import(module.__name__)
        if path not in self.supported and (not warned or path in self.aliases):
            message = f"{module.__name__}.{name} is deprecated; use {home.__name__}.{new_name}"
            warnings.warn(message, DeprecationWarning, stacklevel=3)
        value = getattr(home, new_name)
        if isinstance(value, type) and hasattr(value, STRUCT_KEYWORDS):
            from gtm.compat.structs import released_struct

            return released_struct(value)
        return value

    def warns_on_import(self, old: str) -> bool:
        """Return whether importing the module `old` warns. It does not if it held a supported name."""
        return old in self.aliases and not any(path.startswith(f"{old}:") for path in self.supported)

    def public_names(self, old: str) -> list[str]:
        names = {row.partition(":")[2] for row in self.aliases if row.startswith(f"{old}:")}
        if old in self.aliases:
            names.update(dir(import_module(self.aliases[old])))
        return sorted(name for name in names if name.isidentifier() and not name.startswith("_"))


class _Proxy(ModuleType):
    """Replaces a module that is gone. Assignments reach the new module, so patching a constant works."""

    __slots__ = ("_finder",)
    _finder: AliasFinder

    def __getattr__(self, name: str) -> object:
        return dir(self) if name == "__all__" else self._finder.resolve(self, name)

    def __setattr__(self, name: str, value: object) -> None:
        if name.startswith("__") or isinstance(value, ModuleType):  # set by the import system
            super().__setattr__(name, value)
        else:
            setattr(*self._finder.locate(self, name), value)

    def __dir__(self) -> list[str]:
        return self._finder.public_names(self.__name__)


class _AliasLoader(SourceFileLoader):
    def __init__(self, name: str, path: str, finder: AliasFinder) -> None:
        super().__init__(name, path)
        self._finder = finder


class _ProxyLoader(_AliasLoader):
    def create_module(self, spec: ModuleSpec) -> ModuleType:
        proxy = _Proxy(spec.name)
        ModuleType.__setattr__(proxy, "_finder", self._finder)
        return proxy

    def exec_module(self, module: ModuleType) -> None:
        if self._finder.warns_on_import(self.name):
            new = self._finder.aliases[self.name]
            warnings.warn(f"{self.name} is deprecated; use {new}", DeprecationWarning, stacklevel=2)


class _ExtendingLoader(_AliasLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        add_old_names(module, self._finder.members.get(self.name, ()))
        own = vars(module).get("__getattr__")

        def lookup(name: str) -> object:
            if own is not None:
                try:
                    return own(name)
                except AttributeError:
                    pass
            return self._finder.resolve(module, name)

        vars(module)["__getattr__"] = lookup
