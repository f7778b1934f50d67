title: dynalite loses no acknowledged writes when it is killed
description: >
  Like dynalite-unsynced, but only the process is killed, so unsynced data survives.
  From npm: dynalite.
system:
  command: [dynalite, --host, "{address}", --port, "{client}", --path, "{data}"]
  timeout: 3s
  post_start:
    post: /
    headers: {X-Amz-Target: DynamoDB_20120810.CreateTable}
    json: {TableName: registers, AttributeDefinitions: [{AttributeName: k, AttributeType: S}],
      KeySchema: [{AttributeName: k, KeyType: HASH}], BillingMode: PAY_PER_REQUEST}
  client:
    headers:
      Content-Type: application/x-amz-json-1.0
      X-Amz-Date: 20260101T000000Z
      Authorization: AWS4-HMAC-SHA256 Credential=a/20260101/b/dynamodb/aws4_request, SignedHeaders=host, Signature=c
    http:
      read:
        post: /
        headers: {X-Amz-Target: DynamoDB_20120810.GetItem}
        json: {TableName: registers, Key: {k: {S: "k{key}"}}, ConsistentRead: true}
        value_path: "Item.v.B:base64"
        not_found_on: 200
      write:
        post: /
        headers: {X-Amz-Target: DynamoDB_20120810.PutItem}
        json: {TableName: registers, Item: {k: {S: "k{key}"}, v: {B: "{value:base64}"}}}
driver: live
nodes: 1
workload: {name: register, keys: 3}
nemesis:
  - {fault: kill, targets: n1, at: 3s, duration: 500ms, every: 4s}
time_limit: 14s
concurrency: 5
rate: 50
