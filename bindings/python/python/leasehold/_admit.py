"""The script of `leasehold fence redis`. A test compares it with the library's."""

ADMIT: bytes = """\
-- admit.lua — run commands, unless a larger fencing token has been seen.
--
-- KEYS[1] the largest fencing token seen, as decimal digits; never expires
-- ARGV[1] the fencing token shown; then, for each command, the number of its words and the words
--   A client that resends calls puts ONCE, a caller's random id and the call's number after the
--   token. A caller has one call at a time, and counts upwards. A repeat gets the first reply.
-- Returns {1, {reply, ...}} when let in, {0, seen} when refused, an error when one is no such token
local seen, shown = redis.pcall('GET', KEYS[1]), ARGV[1]
local function is_token(it)
  return type(it) == 'string' and it:match('^[1-9]%d*$')
    and (#it < 16 or #it == 16 and it <= '9007199254740992')
end
-- `a` and `{a}` are two locks, and their keys share a slot: `fence:{a}` is the mark of one.
if not KEYS[1]:match('^fence:{[^{}]+}$') then
  return redis.error_reply('FENCE KEYS[1] is not fence:{NAME} with a name without braces')
end
if not is_token(shown) then
  return redis.error_reply('FENCE ARGV[1] is not a fencing token')
end
local at, memo, call = 2, nil, nil
if ARGV[2] == 'ONCE' then
  -- With a second key, an ACL may admit only fence:{*}. Without, a second tag may be another slot.
  memo = KEYS[1] .. (KEYS[2] and ':{' .. ARGV[3] .. '}' or ':' .. ARGV[3])
  at, call = 5, tonumber(ARGV[4])
  local last = redis.pcall('GET', memo)
  if type(last) == 'string' then
    local token, number, reply = cmsgpack.unpack(last)
    if token == shown and number == call then
      return reply
    elseif token == shown and number > call then
      return redis.error_reply('ERR a later call has overtaken this one')
    end
  end
end
if seen then
  if not is_token(seen) then
    return redis.error_reply('FENCE ' .. KEYS[1] .. ' is not a fencing token')
  end
  -- As text, length first: exact, and nothing else has two forms.
  if #seen > #shown or (#seen == #shown and seen > shown) then
    return { 0, seen }
  end
end
if seen ~= shown then
  redis.call('SET', KEYS[1], shown)
end
-- These are harmless to repeat, and their replies can be large.
local READS = ' EXISTS GET HEXISTS HGET HGETALL HKEYS HLEN HMGET HVALS JSON.GET LINDEX LLEN LRANGE'
  .. ' MGET SCARD SISMEMBER SMEMBERS TTL XRANGE ZCARD ZRANGE ZRANGEBYSCORE ZREVRANGE ZSCORE '
local replies, has_written = {}, false
local reply = { 1, replies }
while ARGV[at] do
  local words = tonumber(ARGV[at])
  local result = redis.pcall(unpack(ARGV, at + 1, at + words))
  if type(result) == 'table' and result.err then
    reply = result
    break
  end
  replies[#replies + 1] = result
  has_written = has_written or not READS:find(' ' .. ARGV[at + 1]:upper() .. ' ', 1, true)
  at = at + 1 + words
end
if memo and has_written then
  redis.pcall('SET', memo, cmsgpack.pack(shown, call, reply), 'EX', 600)
end
return reply
""".encode()
