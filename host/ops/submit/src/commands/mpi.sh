# Starts an MPI program. Its ranks find each other only if its own launcher starts them, because srun has no PMI server.

uses_mpi() {
    [ "$_mpi" != none ] || return 1
    # One rank needs no others, but Open MPI 4 refuses to start it alone in a step.
    [ $_ntasks -gt 1 ] || { [ -z "$_label$_exported" ] && command -v mpirun >/dev/null; } || return 1
    [ -z "$_mpi" ] || return 0

    # The first word can be a wrapper or an interpreter.
    _index=0
    while [ $_index -lt $_arguments ]; do
        eval "_value=\$_argument$_index"
        is_mpi_program "$(command -v -- "$_value" || echo "$_value")" && return
        _index=$((_index + 1))
    done
    return 1
}

# is_mpi_program FILE: an argument can also be a large data file, of which this reads only the start.
is_mpi_program() {
    [ -f "$1" ] && [ -r "$1" ] || return 1
    case $(head -c 4 <"$1" | tr -d '\0') in
        ?ELF) grep -qi mpi_init <"$1" ;;
        *) head -c 1000000 <"$1" | grep -q '^\(from\|import\) mpi4py' ;;
    esac
}

exec_mpirun() {
    command -v mpirun >/dev/null || abort "srun needs mpirun for the MPI program $_argument0; otherwise pass --mpi=none"
    [ -z "$_label$_exported" ] || abort 'srun cannot use --label, or --export without ALL, with an MPI program'

    _hostfile=/orlop/run/hostfile-$_step
    for _part in $_layout; do
        read_part $_part
        echo "$(host_of $_node) slots=$_count"
    done >$_hostfile

    # Open MPI 4 reads OMPI_MCA_*, and Open MPI 5 PRTE_MCA_*. It would otherwise call srun, which a step cannot.
    for _name in ras plm ess; do export OMPI_MCA_$_name=^slurm PRTE_MCA_$_name=^slurm; done
    export OMPI_MCA_plm_rsh_agent=/orlop/job/agent PRTE_MCA_plm_ssh_agent=/orlop/job/agent
    export OMPI_MCA_orte_default_hostfile=$_hostfile PRTE_MCA_prte_default_hostfile=$_hostfile
    export OMPI_MCA_hwloc_base_binding_policy=none PRTE_MCA_hwloc_default_binding_policy=none
    # Open MPI warns if it finds no shell for the user.
    [ -x "$SHELL" ] || export SHELL=/bin/sh

    mark forwarder
    export $_passed _layout
    exec mpirun -n $_ntasks /orlop/job/commands start_rank
}

# mpirun runs this for each rank.
start_rank() {
    _first=0
    export SLURM_NODEID=0
    for _part in $_layout; do
        read_part $_part
        [ $_node != $_job_node ] || break
        _first=$((_first + _count)) SLURM_NODEID=$((SLURM_NODEID + 1))
    done
    unset _layout

    enter_task ${OMPI_COMM_WORLD_LOCAL_RANK:-$PMI_RANK}
    redirect
    exec_program
}
