"""The stable codes of errors. docs/generated/codes.md describes each of them."""

from enum import StrEnum


class ErrorCode(StrEnum):
    """Identifies a kind of error.

    Codes appear in results and in failure signatures, so they must not be renamed.
    """

    # Usage errors (exit code 254)
    INVALID_ARGUMENT = "invalid-argument"
    INVALID_PLAN = "invalid-plan"
    INVALID_HISTORY = "invalid-history"
    INVALID_SHELL_COMMAND = "invalid-shell-command"
    IMPORT_FAILED = "import-failed"
    RESULTS_FORMAT = "results-format"
    RESULTS_UNREADABLE = "results-unreadable"
    RESULTS_UNWRITABLE = "results-unwritable"
    FOREIGN_FILE = "foreign-file"
    CANNOT_PACK = "cannot-pack"
    INVALID_BUNDLE = "invalid-bundle"
    PATTERN_TIMEOUT = "pattern-timeout"

    # Nodes
    NODE_CRASHED = "node-crashed"
    CRASH_LOOP = "crash-loop"
    NODE_START_FAILED = "node-start-failed"
    NODE_START_TIMEOUT = "node-start-timeout"
    NODE_NOT_READY = "node-not-ready"
    NODE_UNRESPONSIVE = "node-unresponsive"
    NODE_PROTOCOL_ERROR = "node-protocol-error"
    DUMP_FAILED = "dump-failed"
    CONDITION_TIMEOUT = "condition-timeout"
    NO_LEADER = "no-leader"
    JOB_FAILED = "job-failed"
    JOB_TIMEOUT = "job-timeout"
    SETUP_REQUEST_FAILED = "setup-request-failed"
    SETUP_REJECTED = "setup-rejected"
    WAL_DAMAGED = "wal-damaged"

    # Clients
    CLIENT_START_FAILED = "client-start-failed"
    CLIENT_LOGIN_FAILED = "client-login-failed"
    INVALID_RESPONSE = "invalid-response"
    OPERATION_NEVER_SUCCEEDED = "operation-never-succeeded"

    # Faults
    FAULT_NOT_APPLIED = "fault-not-applied"
    FAULT_WITHOUT_EFFECT = "fault-without-effect"
    UPGRADE_UNAVAILABLE = "upgrade-unavailable"
    BACKUP_EMPTY = "backup-empty"
    TOO_FEW_RECORDS = "too-few-records"
    NETWORK_FAULTS_UNAVAILABLE = "network-faults-unavailable"
    DISK_FAULTS_UNAVAILABLE = "disk-faults-unavailable"
    MOUNT_FAILED = "mount-failed"
    MOUNT_BUSY = "mount-busy"

    # Hosts
    DEPENDENCY_MISSING = "dependency-missing"
    CWD_UNAVAILABLE = "cwd-unavailable"
    INSTALL_FAILED = "install-failed"
    BUILD_FAILED = "build-failed"
    SPAWN_FAILED = "spawn-failed"
    COMMAND_FAILED = "command-failed"
    COMMAND_TIMEOUT = "command-timeout"
    HOST_CALL_FAILED = "host-call-failed"
    CLEANUP_TIMEOUT = "cleanup-timeout"
    RUN_CLOSED = "run-closed"
    OPEN_FILE_LIMIT = "open-file-limit"
    NAMESPACES_UNAVAILABLE = "namespaces-unavailable"
    DISK_FULL = "disk-full"

    # Network
    PORT_IN_USE = "port-in-use"
    PORT_UNAVAILABLE = "port-unavailable"
    NO_FREE_PORTS = "no-free-ports"
    NETWORK_SETUP_FAILED = "network-setup-failed"
    PROXY_LOST = "proxy-lost"
    INVALID_FRAME = "invalid-frame"

    # Remote hosts
    SSH_CONFIG_UNSUPPORTED = "ssh-config-unsupported"
    SSH_CONNECT_FAILED = "ssh-connect-failed"
    SSH_HOST_KEY_REJECTED = "ssh-host-key-rejected"
    SSH_LOGIN_FAILED = "ssh-login-failed"
    SUDO_FAILED = "sudo-failed"
    NAT_UNSUPPORTED = "nat-unsupported"
    UPLOAD_FAILED = "upload-failed"
    REMOTE_PYTHON_UNSUITABLE = "remote-python-unsuitable"
    AGENT_START_FAILED = "agent-start-failed"
    AGENT_LOST = "agent-lost"

    # Simulation
    CONTROLLER_CRASHED = "controller-crashed"
    TIMER_LIVELOCK = "timer-livelock"
    INVALID_EFFECT = "invalid-effect"
    INVARIANT_VIOLATED = "invariant-violated"
    GUEST_FAILED = "guest-failed"

    # Workers and services
    WORKER_CRASHED = "worker-crashed"
    WORKER_TIMEOUT = "worker-timeout"
    DASK_UNAVAILABLE = "dask-unavailable"
    DASK_WORKER_INCOMPATIBLE = "dask-worker-incompatible"
    GITHUB_REQUEST_FAILED = "github-request-failed"

    # Unexpected exceptions
    INVALID_RETURN_VALUE = "invalid-return-value"
    USER_CODE_ERROR = "user-code-error"
    INTERNAL_ERROR = "internal-error"
