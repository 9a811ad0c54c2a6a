# The toy store in three containers. Only `primary` has data; the others find it by its service name.
x-node: &node
  image: localhost/toy:1
  pull_policy: never
  restart: always
  expose: [7000]

services:
  primary:
    <<: *node
    container_name: bystander # as if the application were already running
    command: python3 -S /app/server.py register ${BUG} n1 0.0.0.0:7000 0.0.0.0:7001 primary:7001 /data
    volumes: [data:/data]
  second:
    <<: *node
    command: python3 -S /app/server.py register ${BUG} n2 0.0.0.0:7000 0.0.0.0:7001 primary:7001 /data
  third:
    <<: *node
    command: python3 -S /app/server.py register ${BUG} n3 0.0.0.0:7000 0.0.0.0:7001 primary:7001 /data

volumes:
  data:
