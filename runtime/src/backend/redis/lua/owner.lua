-- Part of the scripts that tell locks from other strings.

-- Whether `value` names an owner or a group: it ends in "/<32 hexadecimal digits>", optionally followed by
-- "+<limit>" or "~<round>". Only the end is matched, since another program's value may be very long.
local function is_owner(value)
  local id = string.match(string.sub(value, -64), '/(%x+)%+?%d*~?%d*$')
  return id and #id == 32
end

-- Whether a string with this PTTL is no lock. An owner without TTL is one: its next renewal restores the TTL.
local function is_foreign(value, ttl_ms)
  return ttl_ms == -1 and not is_owner(value)
end

