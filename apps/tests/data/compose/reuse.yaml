# Services that come from other files.
include: [replicas.yaml]
services:
  db:
    extends: {file: migration.yaml, service: db}
    command: postgres -c port=5433
