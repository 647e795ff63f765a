#!/bin/bash
#SBATCH -N 2 -n 2
#SBATCH --mem=1G
#SBATCH --output=mpi.out

export TERM_OF_SUM=21
mpirun python -c '
import os
from mpi4py import MPI

total = MPI.COMM_WORLD.allreduce(int(os.environ["TERM_OF_SUM"]))
nodes = MPI.COMM_WORLD.gather(os.environ["ORLOP_NODE_NAME"])
if nodes:
    print(f"uid {os.getuid()}, sum {total}, nodes", *sorted(nodes))
'
