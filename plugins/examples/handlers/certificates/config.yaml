# The directory of Pebble, the test server.
directory: /dir
acceptTerms: true
