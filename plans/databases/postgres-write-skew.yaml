title: "PostgreSQL's repeatable read allows write skew"
description: >
  Two transactions each read a row that the other then changes, and both commit. PostgreSQL's
  repeatable read is snapshot isolation, which allows this. A transaction's view "will not
  necessarily always be consistent with some serial (one at a time) execution":
  https://www.postgresql.org/docs/current/transaction-iso.html
system: {name: postgres, isolation: repeatable read}
driver: live
nodes: 1
workload: {name: append, keys: 4, level: serializable}
time_limit: 5s
concurrency: 8
rate: 200
recovery_time: 500ms
expect: {transactions: invalid}
