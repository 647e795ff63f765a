# Holds the machine's lock for `$holder` until standard input ends. Prints `$mark`, followed by the other holder if the lock is taken.
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
file=/run/orlop-machines.lock
umask 077
command -v flock >/dev/null || exit
# A command that was just interrupted releases its lock within a moment.
for _ in $(seq 20); do
    exec 9>>$file
    # Its last holder may have removed the file since it was opened.
    if flock -n 9 && [ /proc/$$/fd/9 -ef $file ]; then
        echo "$holder since $(date -u '+%F %R') UTC; wait for it, or, if the computer that started it is gone, run \`kill $$\` on that master" >$file
        echo "$mark"
        read -r _
        rm -f $file
        exit
    fi
    sleep 0.1
done
other=$(cat $file 2>/dev/null)
echo "$mark${other:-another command}"
