-- The script of `wrk::load_checked`, whose `Exchange` gives the arguments: counts the right answers, and keeps the first other one.
local requests, sent, answer = {}, 0, nil
right = 0

function init(arguments)
  local method, path, paths, body = unpack(arguments)
  answer = arguments[5]
  for number = 1, tonumber(paths) do
    requests[number] = wrk.format(method, path:format(number - 1), nil, body ~= "" and body or nil)
  end
end

function request()
  sent = sent + 1
  return requests[sent % #requests + 1]
end

function response(status, _, body)
  if status == 200 and body == answer then
    right = right + 1
  elseif not wrong then
    wrong = status .. " " .. (body or ""):sub(1, 400)
  end
end

-- These two run outside of the one thread.
local thread

function setup(started)
  thread = started
end

function done()
  print(string.format("Right answers: %d", thread:get("right")))
  if thread:get("wrong") then print("The first other: " .. thread:get("wrong")) end
end
