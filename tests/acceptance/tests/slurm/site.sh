# The user, the file systems and the functions that both systems share. Only the submitter sees /srv/login.

echo 'ann:x:2001:2001::/srv/home/ann:/bin/bash' >>/etc/passwd
echo 'ann:x:2001:' >>/etc/group
chmod 755 /srv
install -d -o 2001 -g 2001 /srv/home/ann /srv/home/ann/{orlop,slurm} /srv/project /srv/scratch/{,ann} /srv/login/{,ann}
mkdir -p /srv/project/modules/tool results/{orlop,slurm}
printf '#%%Module\nsetenv TOOL_VERSION 2\n' >/srv/project/modules/tool/2

mkdir -p /srv/software/conda /srv/data/reads
mount --bind -o ro "$(<conda-path)" /srv/software/conda
seq 5 >/srv/data/reads/a.txt
seq 3 >/srv/data/reads/b.txt
(umask 077 && echo private >/srv/data/private)
chown -R 2002:2002 /srv/data

# login COMMAND...: runs a command in the user's shell, which has $VARIABLES and has run $PROFILE.
login() {
    setpriv --reuid 2001 --regid 2001 --clear-groups \
        env -i HOME=/srv/home/ann USER=ann LOGNAME=ann SHELL=/bin/bash PATH=/usr/bin:/bin MODULEPATH=/srv/project/modules \
        ${VARIABLES:-} bash -c '. /usr/share/modules/init/bash; eval "$0" && exec "$@"' "${PROFILE:-}" "$@"
}

# script NAME LINE...
script() { printf '%s\n' '#!/bin/bash' "${@:2}" >"$1"; }

# job ARGUMENT...: submits a job, waits for it, and prints its state.
job() {
    local id
    id=$(submit "$@") || { echo refused; return; }
    finish "$id"
}

# same NAME: runs the commands on standard input in a new directory. The transcript has their output and all *.out files.
same() {
    local commands=$(cat) directory=/srv/home/ann/$SYSTEM/${1//[^a-zA-Z0-9]/-}
    install -d -o 2001 -g 2001 "$directory"
    echo "$(date +%T) $SYSTEM: $1" >&2

    (
        cd "$directory"
        timeout 300 bash -c "$commands" </dev/null || echo "the case has failed with $?"
        for file in $(find . -name '*.out' | sort); do echo "$file:" && cat "$file"; done
    ) | sed -E "s|/$SYSTEM/|/|g; s/slurm-[0-9]+/slurm-ID/g" | grep -Ev '^(srun|slurmstepd[^:]*|orlop):' \
        >"/srv/work/results/$SYSTEM/${2:-same} $1"
}

# differs NAME: the transcripts have one line each, and differ.
differs() { same "$1" differs; }
