# An Envoy whose bootstrap is older than the minimum version gets no pools or statistics.
kind: LocalGateway
bootstrap: old
