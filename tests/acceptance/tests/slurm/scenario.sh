# Runs the cases on both systems, compares their transcripts, and writes the known differences into the manual.

source site.sh

run_cases() {
    set -a
    SYSTEM=$1
    source "/srv/work/$SYSTEM.sh"
    source /srv/work/cases.sh
}

host ctl 192.0.2.31
on ctl run_cases slurm &
slurm=$!
run_cases orlop
wait $slurm

cd /srv/work/results
diff -ru --exclude 'differs *' slurm orlop
grep -r 'the case has failed' . && exit 1

{
    printf '| Situation | Slurm | Orlop |\n|---|---|---|\n'
    for file in slurm/differs*; do
        cmp -s "$file" "orlop/${file#*/}" && { echo "$file does not differ" >&2; exit 1; }
        echo "| ${file#*/differs } | $(paste -sd' ' "$file") | $(paste -sd' ' "orlop/${file#*/}") |"
    done
} >table

page=$REPOSITORY/docs/batch/slurm.md
sed -e '/^| Situation | Slurm | Orlop |$/{r table' -e '}' -e '/^| Situation | Slurm | Orlop |$/,/^$/{/^$/!d}' "$page" >page
diff "$page" page || { cp page "$page"; echo "updated $page; review and commit it" >&2; exit 1; }
