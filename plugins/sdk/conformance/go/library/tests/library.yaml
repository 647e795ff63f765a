requests:
  - title: six signed requests take one run
    key: {name: check}
  - title: a goroutine outlives its handler
    key: {name: goroutine}
