# agent HOST COMMAND...: the mpirun that srun has started calls this instead of ssh. workers.sh runs the command.

_host=${1%%.*}
shift
case ,$SLURM_JOB_NODELIST in
    *,"$_host".*) ;;
    *) echo "orlop: $_host is not in SLURM_JOB_NODELIST" >&2; exit 255 ;;
esac
_request=$(mktemp "$ORLOP_MAILBOX/${_host##*-}.XXXXXX") || exit 255

# As under Slurm, all ranks get the script's environment, apart from what describes this node.
unset HOSTNAME JOB_COMPLETION_INDEX SLURM_NODEID SLURM_PROCID SLURMD_NODENAME SLURM_TOPOLOGY_ADDR ORLOP_NODE_NAME
[ -z "$ORLOP_LAUNCH" ] || unset NODE_RANK PET_NODE_RANK
unset CUDA_VISIBLE_DEVICES NVIDIA_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES
{ export -p; printf '%s\n' "$*"; } >"$_request" && mv "$_request" "$_request.request" || exit 255

_ticks=0
until [ -s "$_request.code" ]; do
    sleep 1
    if [ $((_ticks += 1)) = 120 ] && [ -e "$_request.request" ]; then
        echo "orlop: still waiting for $_host; check that its pod runs, and that all nodes share $HOME" >&2
    fi
done

read -r _code <"$_request.code"
rm -f "$_request".*
exit "$_code"
