# Three pods with the schema registry, and one that writes topics to Iceberg tables. Create its Secret first: see
# docs/data/tables-service.md.
schemaRegistry:
  enabled: true
tables:
  enabled: true
  topics: ["orders.*"]
  catalog: https://catalog.example.com
  namespace: shop
  secretName: ottla-tables
