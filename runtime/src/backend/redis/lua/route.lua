-- Does nothing. Whether a server knows this script shows which server a proxy has chosen.
--
-- KEYS[1]  any key
--
-- Returns 1
return 1
