# Extends secure.yaml for a later start without OTTLA_ADMIN_PASSWORD: the cluster has its users, and none is created.
services:
  broker-1:
    environment: &no-first-users {KAFKA_OTTLA_FIRST_USERS: ""}
  broker-2:
    environment: *no-first-users
  broker-3:
    environment: *no-first-users
