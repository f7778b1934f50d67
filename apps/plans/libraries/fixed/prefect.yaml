title: Prefect completes every flow run that was created
description: >
  For Prefect 2.14 (apps/bench/findings/fixed_upstream.yaml). It serves a flow as in the quickstart. The
  rate is low, because each flow run starts a new interpreter.
system:
  services:
    server:
      command: [uvicorn, --factory, "prefect.server.api.server:create_app", --host, "{address}", --port, "{client}"]
      environment:
        PREFECT_HOME: "{data}"
        PREFECT_SERVER_ANALYTICS_ENABLED: false
        PREFECT_UI_ENABLED: false
        PREFECT_API_BLOCKS_REGISTER_ON_START: false
      startup_timeout: 3m
      timeout: 10s
    runner:
      command: [python3, -u, flows.py]
      environment:
        PREFECT_HOME: "{data}"
        PREFECT_API_URL: "{server}/api"
        PREFECT_RUNNER_POLL_FREQUENCY: 2
      healthcheck: {log: is being served}
      startup_timeout: 3m
      files:
        flows.py: |
          from prefect import flow

          @flow
          def report():
              pass

          if __name__ == "__main__":
              report.serve(name="report")
workload:
  operations:
    run:
      - {get: /api/deployments/name/report/report, capture: {deployment: id}}
      - post: "/api/deployments/{deployment}/create_flow_run"
        json: {state: {type: SCHEDULED}}
        capture: {id: id}
properties:
  - name: every flow run completes
    eventually: {get: "/api/flow_runs/{run.id}", value_path: state_type, expect: COMPLETED, within: 60s}
driver: live
time_limit: 15s
rate: 0.2
concurrency: 1
