-- Operations whose results C leaves to the platform, on edge values. Returns one line for each.
-- platforms.rs pins the lines, and tests/platforms/arm64 stores them in a mixed cluster.
local lines = {}

local function record(name, ...)
  local words = { name }
  for i = 1, select("#", ...) do
    local value = select(i, ...)
    words[i + 1] = type(value) == "number" and string.format("%.17g", value) or tostring(value)
  end
  lines[#lines + 1] = table.concat(words, " ")
end

local function try(name, ...)
  record(name, pcall(...))
end

local function each(words)
  return string.gmatch(words, "[^|]+")
end

local zero = 0
local nan, infinity = zero / zero, 1 / zero
local few = { zero, -zero, 1, -1, 0.5, -4, infinity, -infinity, nan, -nan }
local numbers = { 65, 255.5, 0.1, 5e-324, 1e308, 2 ^ 31, -2 ^ 31 - 1, 2 ^ 32 + 66, 2 ^ 63, 2 ^ 64, -2 ^ 64, unpack(few) }

for _, n in ipairs(numbers) do
  record("number", n .. "", ({ [2 ^ 31 - 1] = 1, [-2 ^ 31] = 2, [0] = 3 })[n])
  for name in each("abs|ceil|floor|sqrt|modf|frexp|deg|rad|sin|cos|tan|asin|acos|atan|sinh|cosh|tanh|exp|log|log10") do
    try(name, math[name], n)
  end
  for form in each("%d|%u|%#x|%+o|%c|%05c|%5.0f|%-7.1e|%+G|% g|%08.2f|%#E|%.99f|%030s|%-05.2s") do
    try(form, string.format, form, n)
  end
  try("sub", string.sub, "abc", n)
  try("byte", string.byte, "abc", 1, n)
  try("char", string.char, n)
  try("select", select, n, "a", "b")
  try("ldexp", math.ldexp, 1.5, n)
  try("tobit", bit.tobit, n)
  try("json", cjson.encode, n)
  record("packed", (struct.pack("dfiL", n, n, n, n) .. cmsgpack.pack(n)):byte(1, -1))
end

for _, n in ipairs({ 0.99, 9.99, -99.99, 100, 999.9, 999999.5 }) do
  try("carry", string.format, "%#g %#.0g %#.1g %#012.2G %-#+12.3g", n, n, n, n, n)
end

for _, a in ipairs(few) do
  for _, b in ipairs(few) do
    -- In runtime V1, the compiler decides which of two NaNs is the result.
    if a == a or b == b then
      record("arithmetic", a, b, a + b, a - b, a * b, a / b, a % b, a ^ b)
      record("binary", a, b, math.fmod(a, b), math.pow(a, b), math.atan2(a, b), math.min(a, b), math.max(a, b))
    end
  end
end

for name in each("fmod|ldexp|pow|atan2|min|max|random") do
  try(name, math[name], "x", "y")
end
for name in each("byte|char|find|format|gmatch|gsub|match|rep|sub") do
  try(name, string[name], true, true, true)
end

for text in each("1.5|1,5|0x|0x1p-1074|0x.8|0b11|-0B1|-1|1e|1e400|-nan|NAN|infinity|\v1\f|1\160|99999999999999999999") do
  record("tonumber", tonumber(text), tonumber(text, 2), tonumber(text, 16), (loadstring("return " .. text)) ~= nil)
end

local bytes = ""
for code = 0, 255 do
  bytes = bytes .. string.char(code)
end
for class in each("%A|%C|%D|%L|%P|%S|%U|%W|%X|[^z-\200]|%b\127\250") do
  record("class", bytes:gsub(class, ""):byte(1, -1))
end
record("case", (bytes:upper() .. bytes:lower()):byte(1, -1))
record("order", "a" < "B", "z" < "\228", (loadstring("local \228")) ~= nil)

-- Both depend on the size of Lua's string buffers.
bytes:rep(1000):upper()
record("cost", os.clock(), collectgarbage("count"))
return lines
