<?php
// A producer with Predis, with a new client for each request, as in a web application. See ../applications.py.
require 'Predis/Autoloader.php';
Predis\Autoloader::register();
// Predis 1 predates PHP 8.1.
error_reporting(E_ALL & ~E_DEPRECATED);

function stamp(string $label): string
{
    return "$label\t" . hrtime(true) / 1e9;
}

[, $label] = $argv;
$site = json_decode(getenv('SITE'));
$timeouts = "timeout=$site->sentinel_timeout&read_write_timeout=$site->sentinel_timeout";
$sentinels = array_map(fn ($host) => "tcp://$host:$site->sentinel_port?$timeouts", $site->hosts);
$parameters = ['password' => $site->password, 'read_write_timeout' => $site->timeout];
$options = ['replication' => 'sentinel', 'service' => $site->name, 'parameters' => $parameters];
while (true) {
    try {
        $client = new Predis\Client($sentinels, $options);
        $client->lpush($site->produced, stamp($label));
        $result = 'ok';
    } catch (Exception $error) {
        $result = get_class($error) . ': ' . $error->getMessage();
    }
    unset($client);
    echo stamp($label) . "\t$result\n";
    usleep((int) (($site->interval - fmod(hrtime(true) / 1e9, $site->interval)) * 1e6));
}
