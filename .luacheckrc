-- Redis and Valkey embed Lua 5.1, and some compatible servers Lua 5.4. "min" allows what both provide.
std = 'min'
max_line_length = 110
include_files = { 'redlock-*/src/**/*.lua', 'redlock-*/tests/**/*.lua', 'support/*/src/**/*.lua' }

-- `include` and `embed` are resolved at compile time by redlock-core/build.rs.
read_globals = { 'redis', 'KEYS', 'ARGV', 'include', 'embed' }

-- The simulator's sandbox runs only in its own Lua 5.1 interpreter.
files['support/redlock-sim'] = { std = 'lua51' }
