"""Fits one weight. Each rank has another target, so they agree on the mean only if they exchange gradients."""
import os

import torch
import torch.distributed as dist

dist.init_process_group("gloo")
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(1, 1, bias=False))
optimizer = torch.optim.SGD(model.parameters(), lr=0.25)

# Twice the size of a container's default /dev/shm.
torch.ones(128 << 20, dtype=torch.uint8).share_memory_()

for _ in range(20):
    optimizer.zero_grad()
    (model(torch.ones(1)) - dist.get_rank()).square().sum().backward()
    optimizer.step()

print(f"{os.environ['ORLOP_NODE_NAME']}: uid {os.getuid()}, weight {model.module.weight.item():.2f}")
dist.destroy_process_group()
