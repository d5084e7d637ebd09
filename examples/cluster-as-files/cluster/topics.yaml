topics:
  - name: shop.orders
    partitions: 6
    replicas: 3
    settings:
      retention.ms: 30d
      ottla.deletion.protection: true
  - name: shop.customers
    partitions: 3
    replicas: 3
    cleanupPolicy: compact

schemas:
  - {subject: shop.orders-value, file: order.avsc, compatibility: BACKWARD}
