version: 2

updates:
  # The other workspaces contain nothing that is published.
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: monthly
    versioning-strategy: increase
    # A new version of `metrics` needs an upgrade step for the users' exporters.
    ignore:
      - dependency-name: metrics*
        update-types: [version-update:semver-minor]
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
