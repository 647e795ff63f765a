# Two nodes with a shared home directory. The user works on the second, which has no administrator's kubeconfig.

daemon 'orlop server'
ready m1
host w1 192.0.2.21
orlop image import "$(<image-path)"
on w1 orlop image import "$(<image-path)"
on w1 daemon "orlop agent --server https://192.0.2.11:6443 --token $(orlop token create)"
ready w1

kubectl apply -f - <<END
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata: {name: lab}
spec: {defaultImage: "example.test/research:1", defaultTimeLimit: 20m, homes: {path: /srv/home}}
END
install -d -o 2001 -g 2001 -m 700 /srv/home/ann
install -o 2001 -g 2001 torch.sh train.py mpi.sh /srv/home/ann
orlop queue add-user ann --uid 2001 --gid 2001
chmod 755 /srv
install -o 2001 ann.kubeconfig /srv/home/ann/kubeconfig
cd /srv/home/ann

submit() {
    on w1 env -C /srv/home/ann -i PATH=/srv/bin:/usr/bin KUBECONFIG=/srv/home/ann/kubeconfig \
        setpriv --reuid 2001 --regid 2001 --clear-groups timeout 1200 orlop queue submit "$@" && return
    { kubectl -n ann get queuedjobs,pods,events; tail -n 40 ./*.out; } >&2
    return 1
}

submit torch.sh --wait
for node in m1 w1; do prints "$node: uid 2001, weight 0.50" cat torch.out; done

submit mpi.sh --wait
prints 'uid 2001, sum 42, nodes m1 w1' cat mpi.out
test -z "$(find . -name '.orlop-*')"

sed 's/^mpirun/srun --mpi=pmix/; s/mpi.out/srun.out/' mpi.sh >srun.sh
submit srun.sh --wait
prints 'uid 2001, sum 42, nodes m1 w1' cat srun.out

# A step with one rank, and ranks behind a wrapper, which have the variables of tasks.
echo 'from mpi4py import MPI; import os; print(MPI.COMM_WORLD.size, os.environ["SLURM_NODEID"])' >size
submit --nodes 2 --output sizes.out --wait --wrap 'srun -n1 python size; srun env python size | sort'
prints '^1 0.2 0.2 1.$' cat sizes.out

# A job with one of the node's CPUs can bind its rank to that one.
for _ in 1 2; do
    submit --nodelist m1 --output bound.out --open-mode append --wait --wrap 'mpirun nproc; sleep 5' &
    jobs+=($!)
done
for job in "${jobs[@]}"; do wait "$job"; done
prints '^1.1.$' cat bound.out

submit --nodes 2 --launch per-task --output ranks.out --wait --wrap 'echo "$RANK/$WORLD_SIZE"'
prints '^0/2.1/2.$' sort ranks.out

# When one pod is replaced, the script starts again on both nodes.
job=$(submit --nodes 2 --launch per-node --output again.out --parsable --wrap '[ -e again ] || { echo started; sleep 1000; }')
eventually prints 'started.started' cat again.out
touch again
kubectl drain w1 --delete-emptydir-data --pod-selector "job-name=$job"
kubectl uncordon w1
eventually prints Complete kubectl -n ann get job "$job"

array=$(submit --array 1-100 --output parts/%a --parsable --wrap 'echo $SLURM_ARRAY_TASK_ID')
submit --dependency "afterok:$array" --output sum.out --wait --wrap 'echo $(($(cat parts/* | paste -sd+)))'
prints '^5050.$' cat sum.out
prints '^2001:2001' stat -c %u:%g sum.out
