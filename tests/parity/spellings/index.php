<?php
// Serves handlers.json by the path and the form that PHP has parsed. A handler names its guard in `x-guard`.

$path = $_SERVER["PATH_INFO"] ?? "/";
$method = strtoupper($_SERVER["HTTP_X_HTTP_METHOD_OVERRIDE"] ?? $_POST["_method"] ?? $_SERVER["REQUEST_METHOD"]);
header("content-length: 0");
header("x-seen: role=" . ($_SERVER["HTTP_X_ROLE"] ?? "") . " user=" . ($_SERVER["HTTP_USER_ID"] ?? ""));
foreach (json_decode(file_get_contents(__DIR__ . "/handlers.json"), true) as $handler) {
    $own = rawurldecode($handler["path"]);
    $has_path = $path === $own || (empty($handler["exact"]) && str_starts_with($path, "$own/"));
    if ($has_path && ($handler["method"] ?? $method) === $method) {
        header("x-guard: " . $handler["guard"]);
        exit;
    }
}
http_response_code(404);
