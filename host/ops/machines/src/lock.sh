# Holds the machine's lock for `$holder` until standard input ends. Prints `$mark`, and then who else has the lock, if anybody.
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
file=/run/orlop-machines.lock
umask 077
command -v flock >/dev/null || exit
# The lock of a command that was just broken off ends in a moment.
for _ in $(seq 20); do
    exec 9>>$file
    # Its last holder may have removed the file since it was opened.
    if flock -n 9 && [ /proc/$$/fd/9 -ef $file ]; then
        echo "$holder since $(date -u '+%F %R') UTC; wait for it, or where its computer is gone, run \`kill $$\` there" >$file
        echo "$mark"
        read -r _
        rm -f $file
        exit
    fi
    sleep 0.1
done
other=$(cat $file 2>/dev/null)
echo "$mark${other:-another command}"
