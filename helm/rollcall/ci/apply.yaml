apply:
  prune: true
  existingSecret: fleet-secrets
  manifest: |
    [users]
    admin = { role = "admin" }
    backend = { password = { from_file = "backend-password" } }
    truck = {}
