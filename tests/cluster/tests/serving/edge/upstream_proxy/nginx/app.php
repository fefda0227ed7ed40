<?php
// The same application as app.py, which also shows how header names are spelled.
$body = file_get_contents('php://input');
header('Content-Type: text/plain');
switch (explode('?', $_SERVER['REQUEST_URI'])[0]) {
    case '/slow':
        usleep(200000);
        break;
    case '/write':
        file_put_contents(__DIR__ . '/writes', "$body\n", FILE_APPEND);
        break;
    case '/login':
        header('Location: /');
        setcookie('a', '1');
        setcookie('b', '2');
        break;
    case '/status':
        http_response_code((int) $_SERVER['QUERY_STRING']);
        exit;
    case '/large':
        exit(str_repeat('x', 300000));
    case '/length':
        exit($_SERVER['CONTENT_LENGTH'] ?? 'none');
}
$headers = array_diff_key(getallheaders(), array_flip(['Via', 'X-Request-Id', 'Traceparent', 'Connection', 'Content-Length', 'Transfer-Encoding']));
ksort($headers);
echo implode("\n", [$_SERVER['REQUEST_METHOD'], $_SERVER['REQUEST_URI'], hash('sha256', $body), json_encode($_POST), json_encode($headers)]);
