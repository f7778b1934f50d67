title: Tarantool with a synced log loses nothing in a power failure
description: >
  Like tarantool-unsynced, but with `wal_mode = 'fsync'`.
  From Debian: tarantool.
system:
  command: [tarantool, store.lua, "{address}", "{client}", "{data}"]
  files:
    store.lua: |
      local address, port, folder = unpack(arg)
      box.cfg{memtx_dir = folder, wal_dir = folder, wal_mode = 'fsync', force_recovery = true}
      box.once('kv', function() box.schema.space.create('kv'):create_index('primary') end)
      require('socket').tcp_server(address, port, function(client)
        for line in function() return client:read('\n') end do
          local key, value = line:match('(%d+) ?(%d*)')
          if key == nil then return end
          if value ~= '' then box.space.kv:replace{tonumber(key), tonumber(value)} end
          local row = box.space.kv:get(tonumber(key))
          client:write(row and 'is ' .. row[2] .. '\n' or 'none\n')
        end
      end)
  client:
    text:
      read: {send: "{key}", response: "is {value}", not_found_on: none}
      write: {send: "{key} {value}", response: "is {value}"}
driver: live
nodes: 1
workload: {name: register, keys: 3}
nemesis:
  - {fault: lose-unsynced, targets: n1, at: 3s, duration: 500ms, every: 4s}
time_limit: 12s
concurrency: 5
rate: 100
