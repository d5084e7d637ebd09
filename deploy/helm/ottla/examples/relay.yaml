# Three nodes in three zones, and a topic whose records cross zones through the bucket: see docs/operate/relay.md.
zones: {enabled: true}
tieredStorage: {url: "s3://example/ottla", region: eu-central-1, secretName: ottla-bucket}
settings:
  # The pods' subnets. Without them, each client has to state its zone as az=ZONE in its client id.
  ottla.rack.networks: [eu-central-1a=10.0.0.0/20, eu-central-1b=10.0.16.0/20, eu-central-1c=10.0.32.0/20]
topics:
  - {name: clicks, partitions: 12, settings: {ottla.relay.enable: true}}
