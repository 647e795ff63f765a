#!/bin/sh
# Starts, stops and restarts no service. It only reports the status of one.
PATH=${PATH#*"${0%/*}:"}

case " $* " in *" status "*) exec invoke-rc.d "$@" ;; esac
