backup:
  enabled: true
  keep: 2
