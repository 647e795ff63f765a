requests:
  - title: six signed requests take one run
    key: {name: check}
