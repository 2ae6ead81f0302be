-- Registers in a synchronous space, served as lines of JSON, so that the client needs no library.
local json = require('json')
local socket = require('socket')

local node = json.decode(arg[1])

local options = {
    listen = node.peer_address,
    feedback_enabled = false,
    wal_mode = 'fsync',
    wal_dir = node.data .. '/wal',
    memtx_dir = node.data .. '/snap',
    vinyl_dir = node.data .. '/vinyl',
    replication_synchro_quorum = node.quorum,
    -- This is below the client's timeout, so that the client learns of a rollback.
    replication_synchro_timeout = 0.7,
}
local is_master = node.peer_address == node.master
if not is_master then
    options.replication = node.master
    options.read_only = true
end
if node.checkpoints == 'frequent' then
    options.checkpoint_interval = 1
    -- Keep the logs that an absent replica still needs.
    options.checkpoint_count = 50
end
box.cfg(options)

if is_master then
    box.schema.user.grant('guest', 'replication', nil, nil, {if_not_exists = true})
    box.schema.space.create('registers', {is_sync = true, if_not_exists = true})
    box.space.registers:create_index('key', {parts = {1, 'string'}, if_not_exists = true})
end

local calls = {}

function calls.read(key)
    local row = box.space.registers:get(key)
    return row and row[2]
end

function calls.write(key, value)
    box.space.registers:replace({key, value})
end

-- The position in the master's log, or nil if this node is not ready.
function calls.position()
    if box.info.status == 'running' then
        return box.info.vclock[1]
    end
end

local function serve(connection)
    while true do
        local line = connection:read('\n')
        if line == nil or line == '' then
            return
        end
        local request = json.decode(line)
        local ok, result = pcall(calls[request[1]], unpack(request, 2))
        connection:write(json.encode({ok = ok, result = result}) .. '\n')
    end
end

socket.tcp_server(node.address, node.port, serve)
