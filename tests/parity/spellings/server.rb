# Serves handlers.json with the router of Rails behind Rack::MethodOverride, and prints `rails PORT`.

require "json"
require "action_dispatch"
require "action_controller"
require "puma"
require "puma/server"

routes = ActionDispatch::Routing::RouteSet.new
routes.draw do
  JSON.parse(File.read("handlers.json")).each do |handler|
    endpoint = ->(_) { [200, { "x-guard" => handler["guard"], "content-length" => "0" }, []] }
    (handler["exact"] ? [""] : ["", "/*rest"]).each do |ending|
      match handler["path"] + ending, to: endpoint, via: handler.fetch("method", :all), as: nil
    end
  end
end

$stderr.reopen(File::NULL)
server = Puma::Server.new(Rack::MethodOverride.new(routes))
puts "rails #{server.add_tcp_listener("127.0.0.1", 0).addr[1]}"
$stdout.flush
server.run.join
