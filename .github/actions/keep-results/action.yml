name: Keep the results
description: Uploads results/, and the directories in which failed tests saved their runs.
inputs:
  name: {description: The name of the artifact., required: true}
runs:
  using: composite
  steps:
    # Tests leave sockets, and names that an artifact may not contain.
    - shell: bash
      run: |
        shopt -s nullglob
        tar czf results.tar.gz --exclude 'data*' results "${TMPDIR:-/tmp}"/pytest-of-* || true
    - uses: actions/upload-artifact@v6
      with:
        name: ${{ inputs.name }}-${{ github.run_attempt }}
        path: results.tar.gz
        retention-days: 7
