#!/bin/bash
#SBATCH --nodes=2
#SBATCH --mem=2G
#SBATCH --time=20:00
#SBATCH --output=torch.out

torchrun train.py
