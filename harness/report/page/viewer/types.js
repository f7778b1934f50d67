// The viewer of a run's page. Its files are concatenated in any order, and share one scope.
// All data is untrusted, so it is only ever inserted as text. Times are in nanoseconds.
//
// The first types mirror page_data.py and recording/recording.py, which document their fields.

/** @typedef {[number, number]} Span */

/**
 * @typedef {object} PageData
 * @property {number} end
 * @property {boolean} is_timed
 * @property {string[]} nodes
 * @property {Anomaly[]} anomalies
 * @property {Operation[]} ops
 * @property {Span[]} op_gaps
 * @property {{label: string, start: number, end: number}[]} episodes
 * @property {Fault[]} faults
 * @property {Period[]} periods
 * @property {{time: number, lane: string, text: string, index: ?number, is_fault: boolean}[]} marks
 * @property {{node: string, time: number, number: number, text: string}[]} logs
 * @property {Recording} recording
 * @property {Record<string, number[]>} histogram
 * @property {Record<string, string>} tokens
 */

/**
 * @typedef {object} Recording
 * @property {Span[]} [windows]
 * @property {Step[]} [steps]
 * @property {Message[]} [messages]
 * @property {State[]} [states]
 * @property {[number, string][]} [stops]
 * @property {number} [watched_op]
 */

/**
 * @typedef {object} Anomaly
 * @property {string} title
 * @property {number} time
 * @property {number} duration
 * @property {?number} stuck_at
 * @property {string} node
 * @property {?number} violating_op
 * @property {number[]} ops
 * @property {Record<number, string>} op_names
 * @property {Record<number, string>} op_texts
 * @property {number[]} observations
 * @property {number[]} steps
 * @property {number[]} messages
 * @property {{process: string, start: number, end: number, label: string}[]} client_periods
 * @property {Linearization[]} linearizations
 */

/**
 * @typedef {object} Linearization
 * @property {string} start
 * @property {{op: number, before: string, after: string, point: number}[]} steps
 * @property {[number, string, number][]} illegal_next_ops
 */

/**
 * @typedef {object} Operation
 * @property {number} index
 * @property {string} process
 * @property {string} node
 * @property {number} start
 * @property {number} end
 * @property {string} outcome
 * @property {string} text
 * @property {Record<string, string>} facts
 */

/**
 * @typedef {object} Fault
 * @property {string} label
 * @property {number} requested
 * @property {number} start
 * @property {number} end
 * @property {boolean} is_healed
 * @property {string} color
 */

/**
 * @typedef {object} Period
 * @property {string} node
 * @property {number} start
 * @property {number} end
 * @property {string} role
 * @property {number} epoch
 * @property {boolean} is_from_before_restart
 * @property {string[]} faults
 */

/**
 * @typedef {object} Step
 * @property {number} time
 * @property {string} node
 * @property {string} [input]
 * @property {number} [message]
 * @property {number} [invoked]
 * @property {number[]} [completed]
 * @property {string[]} [effects]
 * @property {string[]} [changes]
 * @property {string[]} [functions]
 * @property {number} [rank]
 * @property {string} [note]
 */

/**
 * @typedef {object} Message
 * @property {string} source
 * @property {string} target
 * @property {string} type
 * @property {string} text
 * @property {number} sent
 * @property {"delivered" | "dropped" | "unknown"} outcome
 * @property {number} [received]
 * @property {string} [reason]
 * @property {number} [sending_step]
 */

/** @typedef {{time: number, node: string, fields: Record<string, string>, step?: number}} State */

/**
 * Something that can be selected.
 *
 * @typedef {object} RunEvent
 * @property {string} id The kind and the index, as in "step-12". It appears in the address.
 * @property {EventKind} kind
 * @property {number} index Identifies it among the data of its kind.
 * @property {number} time
 * @property {string} lane The node or process, or "".
 * @property {string} text What happened.
 * @property {string} detail Further text, such as the fields of a message.
 */

/**
 * @typedef {"fault" | "heal" | "step" | "message" | "role" | "mark" | "op" | "log" | "failure"
 *   | "injection" | "time"} EventKind
 */

/**
 * What the reader has chosen. It is saved in the address.
 *
 * @typedef {object} Settings
 * @property {number} anomaly Counts from 1.
 * @property {string} tab
 * @property {string} panel "proof", "events" or "logs".
 * @property {string} select The ID of the selected event.
 * @property {number} follow The operation whose messages replace those of the anomaly, or -1.
 * @property {string} search
 * @property {string} node
 * @property {number} order The partial linearization to draw, from 1, or 0 for none.
 * @property {boolean} allMessages
 * @property {boolean} allOps
 * @property {boolean} allNodes Whether to unfold the nodes that take no part.
 * @property {boolean} toScale
 */

/**
 * What is shown for some settings. The sets hold indices.
 *
 * @typedef {object} Scene
 * @property {Run} run
 * @property {Settings} settings
 * @property {Anomaly | undefined} anomaly
 * @property {Linearization | undefined} linearization
 * @property {Operation | undefined} followed
 * @property {RunEvent} selected
 * @property {Set<number>} mainOps The operations whose processes have a lane above the nodes.
 * @property {Operation[]} otherOps The other operations that are drawn, in order of invocation.
 * @property {Set<number>} steps
 * @property {Set<number>} messages
 * @property {Set<number>} selectedMessages
 * @property {Set<number>} contextMessages Those that belong to none of the anomaly's operations.
 * @property {RunEvent[]} events The events on the timeline.
 * @property {Set<string>} activeLanes The nodes and processes with a message, step or mark.
 * @property {Set<string>} foldedNodes The nodes that share one lane, because they take no part.
 * @property {TimeScale} scale
 */

/** @typedef {{label: string, top: number, height: number, y: number, kind: string}} Lane */

/**
 * The timeline while it is drawn. Positions are in pixels.
 *
 * @typedef {object} Drawing
 * @property {Scene} scene
 * @property {SVGElement} shapes
 * @property {LabelPlacer} labels
 * @property {Map<string, Lane>} lanes By the name of a node or process.
 * @property {Span} view
 * @property {(time: number) => number} x
 * @property {number} left
 * @property {number} right
 * @property {number} height
 */
