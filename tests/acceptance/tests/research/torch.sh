#!/bin/bash
#SBATCH --nodes=2 --launch=per-node
#SBATCH --mem=2G
#SBATCH --time=20:00
#SBATCH --output=torch.out

torchrun train.py
