version: 2

updates:
  # The other workspaces contain nothing that is published.
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: monthly
    # The manifests name the oldest versions that work. Raising them would force users to upgrade.
    versioning-strategy: lockfile-only
    allow:
      - dependency-type: all
    groups:
      crates:
        patterns: ['*']

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ['*']
