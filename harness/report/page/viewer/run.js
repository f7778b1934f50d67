/** The data of a run, with the indices that the panels need. It never changes. */
class Run {
  /** @type {Map<number, number[]>} The messages that each step sent. */
  sentMessages = new Map();
  /** @type {Map<number, number>} The step that handled each message. */
  receivingSteps = new Map();
  /** @type {Map<string, State[]>} */
  nodeStates = new Map();
  /** @type {Map<number, Map<string, [string, string]>>} Each step's old and new fields. */
  stateChanges = new Map();
  /** @type {Map<string, Operation[]>} The operations of each client in the recording. */
  clientOps = new Map();
  /** @type {Set<number>} The operations whose invocation or completion is a recorded step. */
  recordedOps = new Set();

  /** @param {PageData} data */
  constructor(data) {
    this.data = data;
    this.steps = data.recording.steps ?? [];
    this.messages = data.recording.messages ?? [];
    this.windows = data.recording.windows ?? [];
    this.nodes = new Set(data.nodes);
    this.ops = new Map(data.ops.map((op) => [op.index, op]));
    this.messages.forEach((message, index) => {
      if (message.sending_step !== undefined) {
        addToGroup(this.sentMessages, message.sending_step, index);
      }
    });
    this.steps.forEach((step, index) => {
      if (step.message !== undefined) this.receivingSteps.set(step.message, index);
      for (const opIndex of [step.invoked ?? -1, ...(step.completed ?? [])]) {
        const op = this.ops.get(opIndex);
        if (!op) continue;
        addToGroup(this.clientOps, step.node, op);
        this.recordedOps.add(opIndex);
      }
    });
    this.messages.forEach((message, index) => {
      // A reason such as "c4 was disconnected" must use the name that the client's lane has.
      if (!message.reason?.startsWith(`${message.target} `)) return;
      const [, receiver] = this.getEndpoints(index);
      message.reason = receiver + message.reason.slice(message.target.length);
    });
    for (const state of data.recording.states ?? []) this.addState(state);
    this.events = listEvents(this);
    this.eventPositions = new Map(this.events.map((event, position) => [event.id, position]));
  }

  /** @param {State} state */
  addState(state) {
    const previous = this.nodeStates.get(state.node)?.at(-1);
    addToGroup(this.nodeStates, state.node, state);
    if (state.step === undefined || !previous || !this.isRecorded(previous.time, state.time))
      return;
    const changes = new Map();
    for (const name of Object.keys({ ...state.fields, ...previous.fields })) {
      if (previous.fields[name] !== state.fields[name]) {
        changes.set(name, [previous.fields[name] ?? "–", state.fields[name] ?? "–"]);
      }
    }
    this.stateChanges.set(state.step, changes);
  }

  /**
   * Return whether the recording has every step of an interval.
   *
   * @param {number} start
   * @param {number} end
   */
  isRecorded(start, end) {
    return this.windows.some((span) => span[0] <= start && end <= span[1]);
  }

  /**
   * Return the event with an ID. "time-N" selects a moment instead of an event.
   *
   * @param {string} id
   * @returns {RunEvent | undefined}
   */
  findEvent(id) {
    const match = /^time-(\d+)$/.exec(id);
    if (!match) return this.events[this.eventPositions.get(id) ?? -1];
    const time = Math.min(Number(match[1]), this.data.end - 1);
    return makeEvent("time", time, time, "", "");
  }

  /**
   * Return the place of an event in `events`. A moment lies between two places.
   *
   * @param {RunEvent} event
   */
  getPosition(event) {
    const position = this.eventPositions.get(event.id);
    return position ?? bisect(this.events, (other) => other.time <= event.time) - 0.5;
  }

  /**
   * Return the ID of the step that handled a message, or else that of the message itself.
   *
   * @param {number} index
   */
  getMessageEventId(index) {
    const step = this.receivingSteps.get(index);
    return step === undefined ? `message-${index}` : `step-${step}`;
  }

  /**
   * @param {number} stepIndex
   * @returns {Message | undefined}
   */
  getInput(stepIndex) {
    return this.messages[this.steps[stepIndex]?.message ?? -1];
  }

  /**
   * Return the process for which a client acts, or else the given name.
   *
   * @param {string} name A node or a client. Several processes can share a client.
   * @param {number} time
   */
  getLane(name, time) {
    const ops = this.clientOps.get(name) ?? [];
    const pending = ops.filter((op) => op.start <= time && time <= op.end);
    const processes = new Set((pending.length ? pending : ops).map((op) => op.process));
    return processes.size === 1 ? [...processes][0] : name;
  }

  /** @param {number} index */
  getStepLane(index) {
    const step = this.steps[index];
    const indices = step.invoked === undefined ? (step.completed ?? []) : [step.invoked];
    const wrong = indices.find((opIndex) =>
      this.data.anomalies.some((anomaly) => anomaly.violating_op === opIndex),
    );
    const op = this.ops.get(wrong ?? indices[0]);
    return op?.process ?? this.getLane(step.node, step.time);
  }

  /**
   * Return the lanes of a message's sender and receiver.
   *
   * @param {number} index
   */
  getEndpoints(index) {
    const { source, target, sent, sending_step: sender } = this.messages[index];
    const receiver = this.receivingSteps.get(index);
    return [
      sender === undefined ? this.getLane(source, sent) : this.getStepLane(sender),
      receiver === undefined ? this.getLane(target, sent) : this.getStepLane(receiver),
    ];
  }

  /**
   * @param {string} node
   * @param {number} time
   */
  findPeriod(node, time) {
    return this.data.periods.find(
      (period) => period.node === node && period.start <= time && time < period.end,
    );
  }

  /**
   * Return a node's recorded states, up to the one after an event.
   *
   * @param {string} node
   * @param {RunEvent} event
   */
  listStatesUntil(node, event) {
    const states = this.nodeStates.get(node) ?? [];
    const lastStep = event.kind === "step" ? event.index : Infinity;
    const count = bisect(
      states,
      (state) => state.time <= event.time && (state.step ?? 0) <= lastStep,
    );
    return states.slice(0, count);
  }

  /**
   * Return the step that last set each of a node's fields, as far as the recording tells.
   *
   * @param {string} node
   * @param {RunEvent} event
   */
  findFieldOrigins(node, event) {
    /** @type {Map<string, number>} */
    const origins = new Map();
    for (const { time, step } of this.listStatesUntil(node, event)) {
      if (step === undefined || !this.isRecorded(time, event.time)) continue;
      for (const name of this.stateChanges.get(step)?.keys() ?? []) origins.set(name, step);
    }
    return origins;
  }

  /** @param {number} time */
  formatTime(time, decimals = 4) {
    return this.data.is_timed ? `${(time / 1e9).toFixed(decimals)} s` : `event ${Math.round(time)}`;
  }
}

/**
 * Spell each fencing token as the labels do, also where a message or a result merely carries it.
 *
 * @param {PageData} data
 * @returns {PageData}
 */
function nameTokens(data) {
  if (!Object.keys(data.tokens).length) return data;
  /** @type {(key: string, value: unknown) => unknown} */
  const rename = (_, value) =>
    typeof value === "string"
      ? value.replace(/\b\d{10,}\b/g, (digits) => data.tokens[digits] ?? digits)
      : value;
  const { recording, ops } = data;
  return { ...data, ...JSON.parse(JSON.stringify({ recording, ops }), rename) };
}
