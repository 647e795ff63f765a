requests:
  - title: six signed requests take seven runs
    key: {name: check}
