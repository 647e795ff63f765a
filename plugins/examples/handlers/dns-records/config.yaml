zone: apps.example.org
