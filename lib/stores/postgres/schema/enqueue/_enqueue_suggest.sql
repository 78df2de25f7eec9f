-- Suggests the word that starts like the given word, or that has nearly the same letters. Returns null if there is none.
create or replace function "ratchet"._enqueue_suggest(given text, words text[]) returns text language plpgsql stable strict set search_path = "ratchet", pg_temp as $ratchet$
declare
  typed constant text := translate(lower(left(given, 100) collate "C"), '_- ', '');
begin
  return (select format('Did you mean "%s"?', word)
            from unnest(words) word, lower(word collate "C") known,
                 length(translate(typed, known, '') || translate(known, typed, '')) letters,
                 abs(length(typed) - length(known)) lengths
           where length(typed) > 2 and (letters + lengths <= 2 or starts_with(known, typed) or starts_with(typed, known))
           order by letters + lengths, word limit 1);
end
$ratchet$;
