shop/web: {"cluster:eu": 900}
