openapi: 3.1.0
info: {title: Notes, version: "1"}
security: [{password: []}]
paths:
  /notes:
    get:
      summary: List the notes
      responses:
        "200": {description: The notes}
    post:
      summary: Create a note
      requestBody:
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Note"}
      responses:
        "201": {$ref: "#/components/responses/Note"}
  /notes/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: integer}}
    get:
      summary: Read a note
      responses:
        "200": {$ref: "#/components/responses/Note"}
    delete:
      summary: Delete a note
      responses:
        "204": {description: Deleted}
components:
  schemas:
    Note:
      type: object
      required: [id, title]
      properties:
        id: {type: integer, readOnly: true}
        title: {type: string}
  responses:
    Note:
      description: The note
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Note"}
  securitySchemes:
    password:
      type: oauth2
      flows:
        password: {tokenUrl: /token, scopes: {}}
